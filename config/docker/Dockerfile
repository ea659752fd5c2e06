# The image contains only the binary. `make image` builds a static binary, copies it next to this file and builds the image.
FROM scratch
COPY quorate /quorate
ENTRYPOINT ["/quorate"]
# 7400 is for API clients, 7401 for other managers, 7402 for runners and 7404 for the gateway, if it is enabled.
EXPOSE 7400 7401 7402 7404
