# The image contains only the binary. `make image` builds a static binary, copies it next to this file and builds the image.
FROM scratch
COPY quorate /quorate
ENTRYPOINT ["/quorate"]
# 7400 is for API clients, 7401 for other managers and 7402 for runners.
EXPOSE 7400 7401 7402
