//! Clients with another port, another scheme, or what belongs to another cluster.

use quorate_client::{Client, ClientError};
use quorate_security::{ApiToken, Ca};

use crate::manager::Manager;

#[tokio::test(flavor = "multi_thread")]
async fn who_has_the_wrong_port_or_cluster_is_told_so() {
    let manager = Manager::start().await;
    let port: u16 = manager.endpoint.rsplit(':').next().unwrap().parse().unwrap();
    let ask = async |endpoint: String, ca: &str, token: &str| {
        let builder = Client::builder().endpoint(endpoint).ca_pem(ca).token(token);
        let client = builder.retry_for(std::time::Duration::ZERO).build().unwrap();
        client
            .put_config("a", "text/plain", "x", Default::default(), None)
            .await
            .unwrap_err()
    };
    let (ca, token) = (&manager.ca, &manager.token);
    for other in [port + 1, port + 2] {
        let error = ask(format!("https://127.0.0.1:{other}"), ca, token).await;
        // Nothing was sent, so nothing can have been done.
        assert!(error.had_no_effect(), "{error}");
        assert!(
            error.to_string().contains("this port is for managers or runners"),
            "{error}"
        );
    }
    let error = ask(format!("http://127.0.0.1:{port}"), ca, token).await;
    assert_eq!(error.code(), Some("invalid_request"), "{error}");
    assert!(error.to_string().contains("https://"), "{error}");

    let foreign = Ca::generate("other").unwrap();
    let error = ask(manager.endpoint.clone(), foreign.trust().pem(), token).await;
    assert!(
        error.to_string().contains("not issued by the given cluster CA"),
        "{error}"
    );
    let foreign = ApiToken::generate().unwrap().to_string();
    let error = ask(manager.endpoint.clone(), ca, &foreign).await;
    assert!(matches!(&error, ClientError::Refused(problem) if problem.status == 401));
    assert!(
        error.to_string().contains("belongs to another cluster"),
        "{error}"
    );
    manager.stop().await;
}
