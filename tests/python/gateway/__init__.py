"""The gateway, with the official MCP and A2A SDKs, with Chromium, and with Pebble as its ACME server."""
