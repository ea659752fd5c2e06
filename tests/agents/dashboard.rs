//! The dashboard in Chromium.

crate::python_modules::modules! {
    "dashboard", "make test-system: needs a browser, Docker":
    test_agent_streams,
    test_agents,
    test_containers,
    test_engines,
    test_failover,
    test_messages,
    test_namespaces,
    test_overview,
    test_settings,
    test_sign_in,
    test_untrusted_content,
    test_usability,
}
