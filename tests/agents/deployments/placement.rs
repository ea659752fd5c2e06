//! Which container a replica gets.

use serde_json::{Value, json};

use crate::stage::{IDLE, Stage};

/// Three containers. `a` is the emptiest, `b` has the fewest capabilities, and `c` is the fullest and was given an agent
/// longest ago. `a` and `b` are in one zone.
async fn unequal() -> Stage {
    let mut stage = Stage::with(&[]).await;
    let camera = "-e QUORATE_CAPABILITIES=camera";
    for (name, has, labels, used) in [
        ("c", camera, "zone=y", 500),
        ("a", camera, "zone=x --label spot=yes", 100),
        ("b", "", "zone=x", 200),
    ] {
        let size = "-e QUORATE_CAPACITY_CPU_MILLIS=1000 -e QUORATE_CAPACITY_MEMORY=64GiB";
        stage.add(name, &format!("{size} {has}")).await;
        stage
            .ok(&format!(
                "container label {name} --label id={name} --label {labels}"
            ))
            .await;
        let fields = json!({"constraints": format!("id={name}"), "resources": {"cpu_millis": used}});
        stage.deploy(&format!("in-{name}"), IDLE, fields).await;
        stage.running(&format!("in-{name}")).await;
    }
    stage
}

/// The containers in which so many replicas with these fields run, in the order of their names.
async fn homes(stage: &Stage, replicas: usize, mut fields: Value) -> String {
    (fields["replicas"], fields["resources"]) = (json!(replicas), json!({"cpu_millis": 60}));
    stage.deploy("probe", IDLE, fields).await;
    let replicas = stage.running("probe").await.replicas;
    let mut names: Vec<_> = replicas
        .iter()
        .flat_map(|one| one.container_name.as_deref())
        .collect();
    names.sort_unstable();
    stage.ok("agent rm probe --wait").await;
    names.concat()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn each_strategy_and_each_preference_leads_to_other_containers() {
    let stage = unequal().await;
    // No two have the same result, so each line fails for any other strategy.
    for (strategy, expected) in [
        ("least_loaded", "aaab"),
        ("resource_fit", "cccc"),
        ("round_robin", "abcc"),
        ("capability_match", "bbbb"),
        ("affinity", "aaaa"),
        ("spread", "aabc"),
    ] {
        assert_eq!(
            homes(&stage, 4, json!({"strategy": strategy})).await,
            expected,
            "{strategy}"
        );
    }
    // Without its field each of these would be in `a` alone.
    for (fields, expected) in [
        (json!({"spread": "zone"}), "ac"),
        (json!({"ports": [8080]}), "ab"),
        (json!({"affinity": [{"agent": "in-b"}]}), "bb"),
        (json!({"anti_affinity": [{"agent": "in-a", "by": "zone"}]}), "cc"),
        (json!({"constraints": "zone in (y,z)"}), "cc"),
        (json!({"constraints": "capability/camera,!spot"}), "cc"),
    ] {
        assert_eq!(homes(&stage, 2, fields.clone()).await, expected, "{fields}");
    }

    let preferences =
        r#"--name picky --label picky=yes --cpu 350 --constraints !spot --set anti_affinity=[{"by":"zone"}]"#;
    let tried = stage
        .ok(&format!("agent deploy --dry-run {preferences} -- {IDLE}"))
        .await;
    assert!(tried.contains("does not match `!spot`"), "{tried}");
    stage.fails("agent get picky", 3, "not_found").await;
    stage
        .ok(&format!("agent deploy --replicas 3 {preferences} -- {IDLE}"))
        .await;
    stage
        .until("picky", |agent| {
            (agent.counts.running, agent.counts.pending) == (2, 1)
        })
        .await;
    let explained = stage.ok("agent explain picky").await;
    for (name, why) in [
        ("a ", "does not match `!spot`"),
        ("b ", "is in the same zone"),
        ("c ", "insufficient capacity"),
    ] {
        let told = |line: &str| line.trim_start().starts_with(name) && line.contains(why);
        assert!(explained.lines().any(told), "{explained}");
    }
    let listed = stage.ok("agent ls -l picky=yes").await;
    assert!(listed.contains("2/3") && !listed.contains("in-a"), "{listed}");
}
