# Agents that use the features of cluster version 3.
# `container` and `image_upload` need an engine, so only the fixtures have them.
agents:
  - name: assistant
    command: /bin/sleep
    args: ["100000"]
    keyed: true
    expose: { protocol: keys, timeout_seconds: 600, raw_body: true }
    drain_seconds: 30
    retry: { first_delay_seconds: 2, max_delay_seconds: 60, message_seconds: 600 }
  - name: sticky
    command: python3
    # An agent has a user of its own, who cannot run a Python in the caller's home directory.
    env: { PATH: "/usr/local/bin:/usr/bin:/bin" }
    args:
      - -c
      - |
        import os, socket
        server = socket.socket(socket.AF_UNIX)
        server.bind(os.environ["QUORATE_LISTEN_SOCKET"])
        server.listen()
        while True:
            server.accept()[0].close()
    expose: { protocol: http, affinity: cookie, adds_prefix: true }
    health: { kind: tcp, interval_seconds: 1 }
  - name: slack-events
    command: /bin/sleep
    args: ["100000"]
    expose: { protocol: webhook, signature: { scheme: slack, secret: api-key } }
  - name: follower
    command: /bin/sleep
    args: ["100000"]
    depends_on: [{ agent: sticky, until: healthy }]
    replicas: 2
    spread: quorate.machine
  - name: journal
    command: /bin/sh
    args: [-c, 'date >> "$QUORATE_STATE_DIR/starts"; exec sleep 100000']
    checkpoint: { directory: true, every: 1h }
