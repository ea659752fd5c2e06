FROM BASE
RUN mkdir -m 777 /texts /log && touch /texts/hidden-by-the-mount
VOLUME /log
COPY visit /www/cgi-bin/
