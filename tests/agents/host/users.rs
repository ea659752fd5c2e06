//! Agents' own users, their groups and their GPUs.

use std::{fs, os::unix::fs::PermissionsExt};

use crate::{
    stage::Stage,
    support::{runner::Runner, tools::require_root},
};

/// Prints the user id if the user database agrees with the environment.
const LOOK_UP: &str = r#"[ "$(whoami) $(id -gn) $(eval echo ~$USER)" = "$USER $USER $HOME" ] && id -u"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_user_is_in_its_containers_passwd_while_its_agent_is_there() {
    let mut stage = Stage::with(&[]).await;
    let stale = "echo 'agent-40007:*:40007:40007:Quorate agent:/gone:/bin/sh' >>/etc/passwd
        printf 'agent-40007:x:40007:\nstaff:x:50:' >/etc/group; exec quorate runner";
    stage.add_running("a", "--init", stale).await;
    stage.ok(&format!("agent run --rm -- {LOOK_UP}")).await;
    stage
        .shows(
            "a",
            "cat /etc/passwd /etc/group",
            "app:x:1234:1234::/:/bin/sh\nstaff:x:50:",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_agent_runs_without_an_entry_where_passwd_must_not_change() {
    let mut stage = Stage::with(&[]).await;
    for (name, options) in [
        ("a", "--tmpfs /etc:ro"),
        ("b", "-e QUORATE_AGENTS_UNNAMED_USERS=true"),
    ] {
        stage.add(name, options).await;
        assert_eq!(
            stage.ok("agent run --rm -- whoami || echo unnamed").await,
            "unnamed\n"
        );
        stage.ok(&format!("container cordon {name}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, nss-systemd"]
async fn a_user_on_a_machine_is_registered_with_systemd() {
    let nsswitch = fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default();
    require_root();
    assert!(
        nsswitch.contains(" systemd"),
        "nss-systemd is missing: run `make tools`"
    );
    let stage = Stage::with_processes(&[]).await;
    fs::set_permissions(stage.cluster.dir.path(), fs::Permissions::from_mode(0o711)).unwrap();
    let _runner = Runner::start(&stage.cluster, "a");
    stage.cluster.ready("a").await;
    let id = stage
        .ok(&format!(
            "agent run --rm -- ! grep $USER /etc/passwd && {LOOK_UP}"
        ))
        .await;
    let record = format!("/run/userdb/{}.user", id.trim());
    stage
        .cluster
        .eventually("the user is removed", async || !fs::exists(&record).unwrap())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn only_an_agent_with_gpus_can_open_and_see_them() {
    let mut stage = Stage::with(&[]).await;
    // Copies of /dev/null, with the names and permissions of GPUs.
    let devices = "mkdir /dev/dri; for name in kfd dri/renderD128 dri/renderD129; do mknod -m 660 /dev/$name c 1 3; done
        chgrp 44 /dev/kfd; chgrp 109 /dev/dri/*; echo root:x:0:0::/:/bin/sh >>/etc/passwd; echo disk:x:6:root >/etc/group
        exec quorate runner";
    let options = "--group-add 6 --group-add 109 --group-add 777 -e CUDA_VISIBLE_DEVICES=1";
    stage.add_running("a", options, devices).await;
    let script = r#"echo "[${CUDA_VISIBLE_DEVICES-unset}]" $(id -G | cut -s -d' ' -f2-) $(cat /dev/kfd /dev/dri/* && echo opens)"#;
    for (flags, expected) in [
        ("--gpus 1", "[1] 44 109 777 opens\n"),
        ("", "[] 777\n"),
        ("--env CUDA_VISIBLE_DEVICES=0", "[0] 777\n"),
    ] {
        assert_eq!(
            stage.ok(&format!("agent run --rm {flags} -- {script}")).await,
            expected
        );
    }
    assert_eq!(stage.client.container("a").await.unwrap().resources.gpus, 1);
}
