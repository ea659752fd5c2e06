# Agents that use the features of cluster version 1. Every file here is applied with `quorate apply`, by the released binary too.
configs:
  - { name: settings, value: "workers = 4" }
agents:
  - name: featured
    command: /bin/sh
    args: [-c, "echo started; exec sleep 100000"]
    labels: { tier: web }
    replicas: 2
    spread: runner
    strategy: round_robin
    affinity: [{ by: runner, agent: paused }]
    priority: 7
    preemptible: true
    stop_signal: INT
    stop_grace_seconds: 1
    clean_env: true
    env: { PATH: "/usr/bin:/bin" }
    output: drop
    configs: [{ name: settings }]
    secrets: [{ name: api-key, env: API_KEY }]
    health: { kind: exec, command: [/bin/true] }
    update: { max_parallel: 2, settle_seconds: 1 }
    checkpoint: { every: 1h }
    rebalance: false
    subscribe: ["shop.>"]
    mailbox: { max_messages: 1000 }
  - { name: paused, command: /bin/sleep, args: ["100000"] }
  - { name: finished, kind: job, command: /bin/true, timeout_seconds: 600 }
  - { name: failed, kind: job, command: /bin/false, restart: never }
  - { name: waiting, command: /bin/true, constraints: "zone in (a,b),cap.gpu>=1", resources: { gpus: 1 } }
