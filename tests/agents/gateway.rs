//! The gateway, with the official MCP and A2A clients and with Chromium.

crate::python_modules::modules! {
    "gateway", "make test-system: needs a browser, the MCP and A2A SDKs, Pebble, nanoidp, JupyterLab":
    test_a2a,
    test_access,
    test_acme,
    test_assistant,
    test_browser,
    test_failing,
    test_http,
    test_http2,
    test_jwt_page,
    test_jwts,
    test_limits,
    test_mcp,
    test_origins,
    test_reconfigure,
    test_sessions,
    test_sign_in,
    test_timeouts,
    test_webhooks,
}

#[test]
#[ignore = "make test-system: needs Pebble"]
fn deploy_prints_urls_with_certificates() {
    crate::python_modules::run(
        "gateway",
        "test_acme.Certificates.test_deploy_prints_urls_that_work",
    );
}
