# Three managers with gateways, and two runners that have Python and a shell. Run `make image`, then run
# `docker compose up --build` in this directory. Set RUNNER_BASE to build the runners from another image than python:3-slim.
#
# The API is on ports 7400, 7410 and 7420 of this machine, and its certificates are valid for 127.0.0.1. To connect:
#
#   docker compose cp init:/bundle ./bootstrap
#   export QUORATE_ENDPOINT=127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420
#   export QUORATE_CA=$PWD/bootstrap/ca.pem QUORATE_TOKEN_FILE=$PWD/bootstrap/admin.token
#   quorate cluster status
#
# The gateways are at http://127.0.0.1:7404, 7414 and 7424. They use plain HTTP, so publish them only on the loopback address.

x-manager: &manager
  image: quorate:latest
  restart: unless-stopped
  # A manager waits up to two minutes for calls in flight.
  stop_grace_period: 135s
  depends_on:
    init:
      condition: service_completed_successfully

x-settings: &settings
  QUORATE_GATEWAY_LISTEN: 0.0.0.0:7404
  QUORATE_GATEWAY_PLAIN: "true"
  # Other containers reach each manager at its container's host name.
  QUORATE_BOOTSTRAP_DIR: /bundle
  # The join token never expires, so the runners can rejoin automatically after the cluster was down for days.
  QUORATE_BOOTSTRAP_JOIN_TOKEN_LIFE: 0s
  QUORATE_BOOTSTRAP_PEERS: >-
    [{id=1, api="manager-1:7400", peer="manager-1:7401", session="manager-1:7402"},
    {id=2, api="manager-2:7400", peer="manager-2:7401", session="manager-2:7402"},
    {id=3, api="manager-3:7400", peer="manager-3:7401", session="manager-3:7402"}]

x-runner: &runner
  build:
    context: .
    dockerfile: runner.Dockerfile
    args:
      BASE: ${RUNNER_BASE:-python:3-slim}
  restart: unless-stopped
  # The runner gives its agents a grace period of up to 8 s before it disconnects.
  stop_grace_period: 30s
  command: [runner, --managers, "manager-1:7402,manager-2:7402,manager-3:7402", --join-token-file, /join/join.token]
  depends_on:
    init:
      condition: service_completed_successfully
  labels:
    # If the managers watch this engine, it notifies them immediately when the container exits.
    quorate.enable: "true"

services:
  # Creates the cluster's CA and initial tokens on the first run. Runners can read only their join token.
  init:
    image: quorate:latest
    command: [cluster, init, --keep, --out, /bundle, --join-token-to, /join/join.token]
    volumes:
      - bundle:/bundle
      - join:/join

  manager-1:
    <<: *manager
    hostname: manager-1
    command: [manager, --name, manager-1]
    environment: { <<: *settings, QUORATE_BOOTSTRAP_ID: "1", QUORATE_GATEWAY_URL: "http://127.0.0.1:7404" }
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7404:7404"]
    volumes: ["bundle:/bundle:ro", "manager-1:/var/lib/quorate"]

  manager-2:
    <<: *manager
    hostname: manager-2
    command: [manager, --name, manager-2]
    environment: { <<: *settings, QUORATE_BOOTSTRAP_ID: "2", QUORATE_GATEWAY_URL: "http://127.0.0.1:7414" }
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7414:7404"]
    volumes: ["bundle:/bundle:ro", "manager-2:/var/lib/quorate"]

  manager-3:
    <<: *manager
    hostname: manager-3
    command: [manager, --name, manager-3]
    environment: { <<: *settings, QUORATE_BOOTSTRAP_ID: "3", QUORATE_GATEWAY_URL: "http://127.0.0.1:7424" }
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7424:7404"]
    volumes: ["bundle:/bundle:ro", "manager-3:/var/lib/quorate"]

  runner-1:
    <<: *runner
    hostname: runner-1
    volumes: ["join:/join:ro", "runner-1:/var/lib/quorate"]

  runner-2:
    <<: *runner
    hostname: runner-2
    volumes: ["join:/join:ro", "runner-2:/var/lib/quorate"]

volumes:
  bundle:
  join:
  manager-1:
  manager-2:
  manager-3:
  runner-1:
  runner-2:
