//! The container settings of services, under different policies and beside existing agents.

use std::{fs, sync::Arc};

use super::{
    tests::{files as parsed, variables},
    *,
};

const ALL: [&str; 5] = ["image-user", "publish", "external", "host-paths", "privileges"];

fn cluster(grants: &[&str]) -> Cluster {
    let policy = json!({"engines": ["e"], "max": 9, "allow": ["*"], "uploads": "allow", "grants": grants});
    Cluster {
        policy: serde_json::from_value(policy).unwrap(),
        ..Cluster::default()
    }
}

/// A project `shop` with some files.
fn project() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for name in [
        "src/main.py",
        "src/.git/HEAD",
        "src/node_modules/a.js",
        "pg/PG_VERSION",
        "up/.gitkeep",
        "up/.DS_Store",
        "key",
        "src/token",
        "sqlite/app.sqlite3",
        "Dockerfile",
        "app.db",
    ] {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, name).unwrap();
    }
    dir
}

/// The services, and the findings of fitting them: `!` marks those that reject the file.
fn fit(cluster: &Cluster, directory: &Path, texts: &[&str], publish: bool) -> (Vec<Service>, String) {
    let args = ComposeOptions {
        project_name: Some("shop".into()),
        ..ComposeOptions::default()
    };
    let mut all = args
        .services(parsed(directory, texts), &mut variables())
        .unwrap()
        .all;
    let mut report = Report::default();
    all.iter_mut()
        .for_each(|one| policy::fit(cluster, one, publish, &mut report));
    let lines = report.findings.iter().map(|(severity, line)| match severity {
        Severity::Warning => format!("{line}\n"),
        _ => format!("!{line}\n"),
    });
    (all, lines.collect())
}

fn one(cluster: &Cluster, directory: &Path, keys: &str) -> (Service, String) {
    let text = format!(
        "services: {{web: {{image: app, {keys}}}}}\nsecrets: {{key: {{file: key}}, token: {{file: src/token}}}}\nnetworks: {{proxy: {{external: true}}}}\n\
         volumes: {{old: {{external: true}}, nfs: {{driver_opts: {{type: nfs}}}}, own: {{name: mine}}, data: {{name: shop_data}}}}"
    );
    let (mut all, findings) = fit(cluster, directory, &[&text], false);
    (all.remove(0), findings)
}

fn running(mut cluster: Cluster, service: &Service) -> Cluster {
    cluster
        .agents
        .insert(service.spec.name.clone(), Arc::new(service.spec.clone()));
    cluster
}

#[test]
fn services_get_their_names_their_order_and_each_others_images() {
    let base = "services:
      a-web: {build: {context: ., args: [A=1]}, image: shop, links: ['db:sql'], depends_on: [migrate], container_name: site}
      db: {image: db, networks: {back: {aliases: [pg]}}}
      migrate: {image: shop, depends_on: {db: {condition: service_healthy}}}";
    let later = "services: {a-web: {build: {args: {V: 3.10}}, depends_on: {migrate: {condition: service_completed_successfully}}}}";
    let (all, findings) = fit(&cluster(&[]), project().path(), &[base, later], false);
    let found = Vec::from_iter(all.iter().map(|one| {
        let aliases = &one.spec.container.as_ref().unwrap().aliases;
        json!([
            aliases,
            one.spec.kind,
            one.spec.depends_on,
            one.request.build.as_ref().map(|build| &build.recipe.args)
        ])
    }));
    let (args, on) = (
        json!({"A": "1", "V": "3.10"}),
        |agent, until| json!({"agent": agent, "until": until}),
    );
    let expected = [
        json!([["db", "pg", "sql"], "service", [], null]),
        json!([["migrate"], "job", [on("shop-db", "healthy")], args]),
        json!([
            ["a-web", "site"],
            "service",
            [on("shop-db", "started"), on("shop-migrate", "completed")],
            args
        ]),
    ];
    assert_eq!(found, expected);
    assert!(
        findings.starts_with("services.db.healthcheck: is missing"),
        "{findings}"
    );
}

#[test]
fn a_setting_needs_its_grant_and_the_finding_names_it() {
    let dir = project();
    for (keys, grant, rejects, field, expected) in [
        (
            "ports: ['[::1]:8080-8081:80-81/udp']",
            "publish",
            false,
            "/publish/1",
            json!({"port": 81, "host_port": 8081, "host_ip": "::1", "udp": true}),
        ),
        (
            "user: 'app:staff'",
            "image-user",
            false,
            "/user",
            json!("app:staff"),
        ),
        (
            "networks: [proxy]",
            "external",
            false,
            "/networks",
            json!(["proxy"]),
        ),
        (
            "volumes: ['/etc/localtime:/etc/localtime:ro']",
            "host-paths",
            false,
            "/mounts/0/read_only",
            json!(true),
        ),
        (
            "volumes: ['/srv:/srv']",
            "host-paths",
            true,
            "/mounts/0/kind",
            json!("host"),
        ),
        (
            "volumes: ['nfs:/n']",
            "host-paths",
            true,
            "/mounts/0/driver_opts/type",
            json!("nfs"),
        ),
        (
            "volumes: ['old:/o']",
            "external",
            true,
            "/mounts/0/kind",
            json!("external"),
        ),
        (
            "volumes: [{type: volume, source: own, target: /o}]",
            "external",
            true,
            "/mounts/0/source",
            json!("mine"),
        ),
        (
            "volumes: ['./src:/app/:ro']",
            "image-user",
            true,
            "/mounts/0/target",
            json!("/app"),
        ),
        (
            "secrets: [{source: key, target: /etc/key}]",
            "image-user",
            true,
            "/secrets",
            json!({"/etc/key": "shop.key"}),
        ),
        (
            "cap_add: [NET_ADMIN]",
            "privileges",
            true,
            "/cap_add",
            json!(["NET_ADMIN"]),
        ),
    ] {
        let (service, findings) = one(&cluster(&ALL), dir.path(), keys);
        assert_eq!(
            (json!(service.spec.container).pointer(field), findings.as_str()),
            (Some(&expected), ""),
            "{keys}"
        );
        let (service, findings) = one(&cluster(&[]), dir.path(), keys);
        assert!(
            findings.contains(&format!("--grant {grant}`")),
            "{keys}: {findings}"
        );
        assert_eq!(
            (findings.starts_with('!'), json!(service.spec.container)),
            (rejects, json!({"project": "shop", "keeps_image_volumes": true})),
            "{keys}"
        );
    }
    let (service, findings) = one(
        &cluster(&[]),
        dir.path(),
        "volumes: ['data:/data'], secrets: [key]",
    );
    assert!(
        !findings.contains('!') && service.spec.container.unwrap().needed_grants().is_empty(),
        "{findings}"
    );
    assert_eq!(Vec::from_iter(service.request.secret_values.values()), ["key"]);
}

#[test]
fn applying_a_file_again_publishes_no_port_by_surprise() {
    let (dir, published) = (Path::new("/shop"), |service: &Service| {
        Vec::from_iter(
            service
                .spec
                .container
                .iter()
                .flat_map(|one| one.host_ports())
                .map(|(port, _)| port),
        )
    });
    let (before, _) = one(&cluster(&[]), dir, "ports: ['8080:80']");
    let granted = running(cluster(&ALL), &before);
    let (again, findings) = one(&granted, dir, "ports: ['8080:80', '8443:443']");
    assert!(
        published(&again) == [8443] && findings.contains("--publish"),
        "{findings}"
    );
    let (asked, _) = fit(
        &granted,
        dir,
        &["services: {web: {image: app, ports: ['8080:80']}}"],
        true,
    );
    assert_eq!(published(&asked[0]), [8080]);
    let (moved, _) = one(&running(cluster(&ALL), &asked[0]), dir, "ports: ['9090:80']");
    assert_eq!(published(&moved), [9090]);
    assert!(published(&one(&cluster(&ALL), dir, "ports: ['8080:80'], scale: 2").0).is_empty());
}

#[test]
fn a_directory_of_data_becomes_a_volume_and_stays_one() {
    let (dir, keys) = (
        project(),
        "volumes: ['./up:/up', './new:/new', './pg:/var/lib/postgresql/data']",
    );
    let (first, _) = one(&cluster(&ALL), dir.path(), keys);
    let mounts = &first.spec.container.as_ref().unwrap().mounts;
    assert!(
        mounts.len() == 3 && mounts.iter().all(|one| one.is_persistent()) && first.request.files.is_empty()
    );
    let elsewhere = project();
    fs::write(elsewhere.path().join("up/local.jpg"), "").unwrap();
    let (again, findings) = one(&running(cluster(&ALL), &first), elsewhere.path(), keys);
    assert!(
        again.spec == first.spec && findings.contains("/up keeps its volume"),
        "{findings}"
    );
    for (source, words) in [
        ("./app.db", "could not share"),
        (".", "could not share"),
        ("typo", "is not defined"),
        ("~/.ssh", "home directory"),
    ] {
        let text = format!("services: {{web: {{image: app, volumes: ['{source}:/x']}}}}");
        let error = ComposeOptions::default()
            .services(parsed(dir.path(), &[&text]), &mut variables())
            .err();
        assert!(format!("{error:?}").contains(words), "{error:?}");
    }
}

#[test]
fn mounted_files_are_packed_at_their_targets_and_always_alike() {
    let pack = || {
        let (dir, archive) = (project(), tempfile::NamedTempFile::new().unwrap());
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("src/link")).unwrap();
        let keys = format!(
            "secrets: [token], volumes: ['./src:/app', /app/node_modules, '{}/key:/etc/app.conf']",
            dir.path().display()
        );
        let (service, findings) = one(&cluster(&ALL), dir.path(), &keys);
        assert!(findings.contains("a copy of /app, /etc/app.conf"), "{findings}");
        files::write(
            &service.request,
            &service.request.files,
            &service.spec.container.unwrap().mounts,
            archive.as_file(),
        )
        .unwrap();
        archive
    };
    let (archive, again) = (pack(), pack());
    assert_eq!(fs::read(&archive).unwrap(), fs::read(&again).unwrap());
    let listed = std::process::Command::new("tar")
        .arg("-tzf")
        .arg(archive.path())
        .output()
        .unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap().replace("/\n", "\n");
    assert_eq!(listed, "app\napp/link\napp/main.py\netc/app.conf\n");
}

#[test]
fn files_do_not_vanish_with_their_source_and_a_database_keeps_its_image_volume() {
    let (dir, keys) = (project(), "volumes: ['./src:/site:ro']");
    let (mut first, _) = one(&cluster(&ALL), dir.path(), keys);
    first.spec.container.as_mut().unwrap().files = "0".repeat(64).parse().ok();
    let (empty, findings) = one(&running(cluster(&ALL), &first), Path::new("/absent"), keys);
    assert!(
        findings.starts_with("!services.web.volumes: /site has files"),
        "{findings}"
    );
    assert!(!empty.spec.container.unwrap().has_volumes());
    let (all, _) = fit(
        &cluster(&ALL),
        dir.path(),
        &["services: {db: {image: 'library/postgres:17'}}"],
        false,
    );
    assert!(all[0].spec.container.as_ref().unwrap().keeps_image_volumes);
    let (plain, _) = one(
        &cluster(&ALL),
        dir.path(),
        "user: app, x-quorate: {container: null}",
    );
    assert_eq!(
        (plain.spec.user.as_deref(), plain.spec.container),
        (Some("app"), None)
    );
}

#[test]
fn viewers_do_not_see_the_options_of_a_volume() {
    let (service, _) = one(&cluster(&ALL), Path::new("/shop"), "volumes: ['nfs:/n']");
    let mut spec = Arc::new(service.spec);
    crate::client::types::hide_environment(&mut spec);
    assert_eq!(
        spec.container.as_ref().unwrap().mounts[0].driver_opts["type"],
        "(hidden)"
    );
}

#[test]
fn unnamed_volumes_are_kept_unless_they_hold_packages() {
    let (dir, keys) = (Path::new("/shop"), "volumes: [/app/node_modules, /uploads]");
    let container = one(&cluster(&ALL), dir, keys).0.spec.container.unwrap();
    let kept = Vec::from_iter(container.mounts.iter().map(|one| one.is_persistent()));
    assert_eq!((kept, container.keeps_image_volumes), (vec![false, true], true));
    let (_, findings) = one(&cluster(&ALL), dir, &format!("{keys}, scale: 2"));
    assert!(
        findings.contains("!services.web.volumes: each replica's /uploads"),
        "{findings}"
    );

    // An agent from before the upgrade stays in its container.
    let (mut earlier, _) = one(&Cluster::default(), dir, "init: true");
    earlier.spec.container = None;
    assert_eq!(
        one(&running(cluster(&[]), &earlier), dir, "init: true").0.spec,
        earlier.spec
    );
}

#[test]
fn a_data_directory_with_files_seeds_one_volume_for_all_services() {
    let dir = project();
    let text = "services: {a: {image: app, volumes: ['./src:/app/uploads', './sqlite:/x']}, b: {image: app, volumes: ['./src:/site:ro']}}";
    let (first, _) = fit(&cluster(&ALL), dir.path(), &[text], false);
    let mounts = |service: &Service| service.spec.container.as_ref().unwrap().mounts.clone();
    assert_eq!(mounts(&first[0])[0].source, mounts(&first[1])[0].source);
    assert_eq!(
        Vec::from_iter(
            first
                .iter()
                .map(|one| (one.request.seeds.len(), one.request.files.len()))
        ),
        [(2, 0), (1, 0)]
    );

    let cluster = running(running(cluster(&ALL), &first[0]), &first[1]);
    for directory in [dir.path(), Path::new("/absent")] {
        let (again, _) = fit(&cluster, directory, &[text], false);
        for (again, first) in again.iter().zip(&first) {
            assert!(
                again.spec == first.spec && again.request.seeds.is_empty(),
                "{directory:?}"
            );
        }
    }
}

#[test]
fn a_seeded_volume_is_not_replaced_by_a_copy_of_its_changed_directory() {
    let (dir, keys) = (project(), "volumes: ['./sqlite:/x']");
    let (first, _) = one(&cluster(&ALL), dir.path(), keys);
    fs::rename(
        dir.path().join("sqlite/app.sqlite3"),
        dir.path().join("sqlite/README"),
    )
    .unwrap();
    let (again, _) = one(&running(cluster(&ALL), &first), dir.path(), keys);
    assert!(again.spec == first.spec && again.request.files.is_empty());
}

#[test]
fn a_new_service_with_replicas_does_not_keep_the_volumes_of_its_image() {
    let (dir, scaled) = (Path::new("/shop"), "scale: 2");
    let keeps = |service: &Service| service.spec.container.as_ref().unwrap().keeps_image_volumes;
    let (new, findings) = one(&cluster(&ALL), dir, scaled);
    assert!(
        !keeps(&new) && findings.contains("each replica gets its own"),
        "{findings}"
    );
    let (single, _) = one(&cluster(&ALL), dir, "init: true");
    assert!(keeps(&one(&running(cluster(&ALL), &single), dir, scaled).0));
}

#[test]
fn a_new_service_of_a_finalized_cluster_keeps_its_writable_copies() {
    let (dir, keys) = (
        project(),
        "scale: 2, volumes: ['./src:/src', './key:/key', './src:/read:ro', '/state']",
    );
    let finalized = || Cluster {
        version: 5,
        ..cluster(&ALL)
    };
    let kept = |service: &Service| service.spec.container.as_ref().unwrap().kept_paths.join(" ");
    let (new, findings) = one(&finalized(), dir.path(), keys);
    assert_eq!((kept(&new).as_str(), findings.as_str()), ("/key /src", ""));
    // An existing agent keeps its spec, so its containers are not replaced.
    let (old, _) = one(&cluster(&ALL), dir.path(), keys);
    let (again, _) = one(&running(finalized(), &old), dir.path(), keys);
    assert_eq!((kept(&old).as_str(), again.spec), ("", old.spec));
}
