//! The gateway, with the official MCP and A2A clients and with Chromium.

crate::python_modules::modules! {
    "tests/gateway":
    test_a2a,
    test_access,
    test_browser,
    test_http,
    test_limits,
    test_mcp,
    test_webhooks,
}
