//! Every call, by every role: who is let in, and who is not.

use quorate_client::types::TokenRequest;
use quorate_model::Role;

use crate::manager::Manager;

/// The description names the least role for each call as the scope of its token, and `docs/reference/roles.md` shows that.
#[tokio::test(flavor = "multi_thread")]
async fn each_call_lets_in_whom_its_description_names_and_nobody_else() {
    let manager = Manager::start().await;
    let http = manager.http();
    let document = http.get("/api/v1/openapi.json").await.json();
    let roles = [Role::Agent, Role::Viewer, Role::Operator, Role::Admin];
    let mut tokens = Vec::new();
    for role in roles {
        let name = format!("{role:?}").to_lowercase();
        let asked = TokenRequest {
            name: format!("one-{name}").parse().unwrap(),
            role,
            expires_in_seconds: None,
        };
        let made = manager.client().create_token(&asked).await.unwrap();
        tokens.push((name, format!("Bearer {}", made.token)));
    }
    let mut asked = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        // No call knows this parameter: who is let in is refused for it, and nothing is done.
        let path = path
            .replace("{name}", "x")
            .replace("{network}", "x")
            .replace("{version}", "1")
            .replace("{id}", "1")
            .replace("{number}", "1")
            + "?no=such";
        for (method, operation) in methods.as_object().unwrap() {
            let Some(least) = operation["security"][0]["token"][0].as_str() else {
                continue;
            };
            let least = tokens.iter().position(|(name, _)| name == least).unwrap();
            for (at, (name, token)) in tokens.iter().enumerate() {
                let headers = [("authorization", token.as_str())];
                let answer = http.send(&method.to_uppercase(), &path, &headers, "").await;
                let let_in = answer.code() != "forbidden";
                assert_eq!(let_in, at >= least, "{name}: {method} {path}: {}", answer.json());
                assert!((400..500).contains(&answer.status), "{name}: {method} {path}");
            }
            asked += 1;
        }
    }
    assert!(asked > 45, "only {asked} calls say who may make them");
    manager.stop().await;
}
