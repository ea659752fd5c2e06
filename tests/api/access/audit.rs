//! Who has changed what, and what was refused to whom.

use std::time::Instant;

use quorate_client::{AuditFilter, Page, types::TokenRequest};
use quorate_model::Role;

use crate::manager::{Manager, PATIENCE};

fn token(name: &str, role: Role) -> TokenRequest {
    TokenRequest {
        name: name.parse().unwrap(),
        role,
        expires_in_seconds: None,
    }
}

/// Nobody could say who had revoked a token or put a config.
#[tokio::test(flavor = "multi_thread")]
async fn every_change_can_be_traced_to_a_token_and_an_address() {
    let manager = Manager::start().await;
    let admin = manager.client();
    let made = admin.create_token(&token("ci", Role::Operator)).await.unwrap();
    let ci = manager.client_with(&made.token);
    let put = ci.put_config("rate", "text/plain", "swordfish", Default::default(), None);
    put.await.unwrap();
    admin.revoke_token("ci").await.unwrap();
    // Changes of the managers are none of the log.
    admin.remove_manager(9).await.unwrap_err();

    let ask = async |filter: AuditFilter| admin.audit(&filter, &Page::default()).await.unwrap().items;
    let all = ask(AuditFilter::default()).await;
    let told: Vec<_> = all
        .iter()
        .map(|record| {
            let by = record.token_name.as_ref().unwrap();
            let object = record
                .name
                .as_ref()
                .map(ToString::to_string)
                .or(record.object.clone());
            format!("{by} {} {}", record.operation, object.unwrap_or_default())
        })
        .collect();
    assert_eq!(
        told,
        [
            "admin cluster.remove_manager 9",
            "admin tokens.revoke ci",
            "ci configs.put rate",
            "admin tokens.create ci",
        ]
    );
    assert!(
        all.iter()
            .all(|record| record.from.is_some_and(|from| from.is_loopback()))
    );
    assert_eq!(
        (all[2].role, all[1].role),
        (Some(Role::Operator), Some(Role::Admin))
    );

    let revoked = ask(AuditFilter {
        object: Some("ci".into()),
        operation: Some("tokens.revoke".into()),
        ..AuditFilter::default()
    });
    assert_eq!(revoked.await, all[1..2]);
    let by_ci = ask(AuditFilter {
        token: Some("ci".into()),
        ..AuditFilter::default()
    });
    assert_eq!(by_ci.await, all[2..3]);
    let mut page = Page {
        limit: Some(3),
        ..Page::default()
    };
    let first = admin.audit(&AuditFilter::default(), &page).await.unwrap();
    page.after = first.next;
    let second = admin.audit(&AuditFilter::default(), &page).await.unwrap();
    assert_eq!(
        (first.items.as_slice(), second.items.as_slice()),
        (&all[..3], &all[3..])
    );
    assert_eq!(second.next, None);
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_refused_to_somebody_is_in_the_log_of_the_manager() {
    let manager = Manager::start().await;
    let asked = token("eye", Role::Viewer);
    let made = manager.client().create_token(&asked).await.unwrap();
    let http = manager.http();
    let ask = async |method: &str, path: &str, token: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        http.send(method, path, &headers, "swordfish").await.status
    };
    // Who only knows the id of a token makes no words for its holder.
    let (public, _) = made.token.rsplit_once('_').unwrap();
    let (_, secret) = manager.token.rsplit_once('_').unwrap();
    let forged = format!("{public}_{secret}");
    assert_eq!(ask("PUT", "/api/v1/configs/forged", &forged).await, 401);
    assert_eq!(ask("POST", "/forged", &forged).await, 404);
    // Who loses a compare-and-swap is refused nothing.
    let bearer = format!("Bearer {}", manager.token);
    let stale = [("authorization", bearer.as_str()), ("if-match", "\"1\"")];
    assert_eq!(
        http.send("PUT", "/api/v1/configs/rate", &stale, "1").await.status,
        412
    );
    assert_eq!(ask("PUT", "/api/v1/configs/rate", &made.token).await, 403);
    assert_eq!(ask("GET", "/api/v1/tokens", &made.token).await, 403);

    let began = Instant::now();
    let refused = loop {
        let log = manager.log();
        let refused = log.lines().filter(|line| line.contains("a request was rejected"));
        let refused: Vec<_> = refused.map(str::to_owned).collect();
        if refused.len() == 2 {
            break refused;
        }
        assert!(refused.len() < 2 && began.elapsed() < PATIENCE, "{log}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    };
    for (line, method, path) in [
        (&refused[0], "PUT", "/api/v1/configs/rate"),
        (&refused[1], "GET", "/api/v1/tokens"),
    ] {
        for part in ["audit", "eye", "127.0.0.1", method, path, "403"] {
            assert!(line.contains(part), "{part}: {line}");
        }
    }
    assert!(!manager.log().contains("swordfish") && !manager.log().contains(secret));
    manager.stop().await;
}
