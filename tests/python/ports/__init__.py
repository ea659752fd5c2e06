"""Closed ports, links between agents, and raw TCP on the gateway. The tests need root."""
