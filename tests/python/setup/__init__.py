"""`quorate setup` and its companions, in the foreground, in network namespaces and under systemd."""
