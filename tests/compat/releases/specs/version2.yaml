# Agents that use the features of cluster version 2.
# A spec file cannot upload a bundle, so `objects.py` deploys the agent that has one.
agents:
  - name: cart
    command: /bin/sleep
    args: ["100000"]
    keyed: true
    keys: { max_keys: 100, expire: 90d }
    allow: { send: ["cart@eu/*"] }
    expose: { protocol: webhook }
  - name: site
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
    expose: { protocol: http, origins: ["https://app.example.org"] }
    checkpoint: { directory: true, every: 1h }
  - { name: dozing, command: /bin/sleep, args: ["100000"], sleep_after: 1s }
  - { name: scaling, command: /bin/sleep, args: ["100000"], replicas: 2, autoscale: { min: 1, target: 5 } }
  - name: leap-day
    kind: job
    command: /bin/true
    schedule: { cron: "0 3 29 2 *", timezone: Europe/Berlin, overlap: queue, missed: skip }
