//! `quorate deploy` installs Python dependencies from PyPI on the client, for a container that has neither pip nor uv.

mod shapes;

use std::{
    env::consts::ARCH,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use serde_json::Value;

use crate::{
    stage::Stage,
    support::{Cluster, tools::installed},
};

const PYTHON: &str = "/usr/bin/python3";

/// Ends a program that has printed its result.
const IDLE: &str = "import time; time.sleep(1000)";

/// A cluster with one container that has this machine's Python and its standard library.
struct Site {
    stage: Stage,
    /// The `bin` directory of a virtual environment with uv and pip.
    tools: PathBuf,
}

impl Site {
    async fn start() -> Self {
        let tools = installed("uv/bin");
        let libraries = format!("/lib/{ARCH}-linux-gnu");
        assert!(
            Path::new(PYTHON).exists() && Path::new(&libraries).exists(),
            "this test needs Debian's python3"
        );
        let mut stage = Stage::of(Cluster::of(3)).await;
        let python = fs::canonicalize(PYTHON).unwrap();
        let standard = format!("/usr/lib/{}", python.file_name().unwrap().display());
        let loader = if ARCH == "x86_64" {
            "/lib64/ld-linux-x86-64.so.2"
        } else {
            "/lib/ld-linux-aarch64.so.1"
        };
        let mounts = [PYTHON, &standard, &libraries, loader].map(|path| format!("--volume {path}:{path}:ro"));
        stage.add("box", &mounts.join(" ")).await;
        // Real images have `env` there.
        stage.inside("box", "ln -s /bin/env /usr/bin/env");
        let is_inspected = async || stage.client.container("box").await.unwrap().assessment.is_some();
        stage
            .cluster
            .eventually("the container is inspected", is_inspected)
            .await;
        Self { stage, tools }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.stage.cluster.dir.path().join(name)
    }

    fn write(&self, files: &[(&str, &str)]) {
        for (name, text) in files {
            fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
            fs::write(self.path(name), text).unwrap();
        }
    }

    /// Runs `quorate deploy PROJECT...` with only `tools` on PATH, and with the cache in the directory `cache`.
    async fn deploy(&self, line: &str, tools: &Path, cache: &str) -> Output {
        let mut command = self
            .stage
            .command(&format!("-o json deploy {}", self.path(line).display()));
        command.env("PATH", tools).env("XDG_CACHE_HOME", self.path(cache));
        command.output().await.unwrap()
    }

    /// Deploys a project, waits until its agent has printed `expected`, and returns the result of the command.
    async fn runs(&self, project: &str, tools: &Path, expected: &str) -> Value {
        let output = self.deploy(&format!("{project} --no-wait"), tools, "cache").await;
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let result: Value = serde_json::from_slice(&output.stdout).unwrap();
        let line = format!("agent logs {}", result["name"].as_str().unwrap());
        let has_printed = async || {
            let logs = self.stage.fed(&line, b"").await;
            let logs = String::from_utf8_lossy(&[logs.stdout, logs.stderr].concat()).into_owned();
            assert!(!logs.contains("Traceback"), "{logs}");
            logs.contains(expected)
        };
        self.stage
            .cluster
            .eventually(&format!("{project} prints {expected}"), has_printed)
            .await;
        result
    }

    async fn fails(&self, project: &str, tools: &Path, words: &str) {
        let output = self.deploy(project, tools, "cache").await;
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(words), "{text}");
    }

    async fn constraints(&self, agent: &str) -> String {
        self.stage
            .client
            .agent(agent)
            .await
            .unwrap()
            .spec
            .constraints
            .to_string()
    }
}

#[tokio::test]
#[ignore = "make test-system: needs Docker, uv"]
async fn uv_installs_from_each_kind_of_input() {
    let site = Site::start().await;
    let uv = &site.tools;

    // A native wheel, a src layout, the project's own script, the embedded package, and bytecode.
    let main = |word: &str| {
        format!(
            "import importlib.metadata, os, markupsafe._speedups, quorate\n\
             def main():\n    print('{word}', importlib.metadata.version('native'), os.path.exists(markupsafe.__cached__))\n    {IDLE}"
        )
    };
    let manifest = "[project]\nname = 'native'\nversion = '1.2'\ndependencies = ['markupsafe', 'quorate']\n\
                    scripts.serve = 'app.cli:main'\n[tool.uv]\npackage = true\n[tool.quorate]\ncommand = ['env', 'serve']";
    site.write(&[
        ("native/pyproject.toml", manifest),
        ("native/src/app/cli.py", &main("first")),
    ]);
    // The interpreter for the bytecode is found on PATH.
    let with_python = PathBuf::from(format!("{}:/usr/bin", uv.display()));
    let first = site.runs("native", &with_python, "first 1.2 True").await;
    let constraints = site.constraints("native").await;
    assert!(
        constraints.contains(&format!("platform/arch={ARCH},platform/glibc>=2.")),
        "{constraints}"
    );

    // An edit needs no installer, and a build with an empty cache gives the same bundle.
    site.write(&[("native/src/app/cli.py", &main("second"))]);
    let second = site
        .runs("native", Path::new("/nowhere"), "second 1.2 True")
        .await;
    let again = site
        .deploy("native --no-wait", &with_python, "another-cache")
        .await;
    let again: Value = serde_json::from_slice(&again.stdout).unwrap();
    assert!(first["bundles"]["dependencies"].is_string(), "{first}");
    assert_eq!(
        second["bundles"]["dependencies"],
        first["bundles"]["dependencies"]
    );
    assert_eq!(again["bundles"], second["bundles"]);

    // The lock file decides the version, and its development group is left out.
    let manifest = "[project]\nname = 'locked'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = ['six>=1.15']\n\
                    [dependency-groups]\ndev = ['idna']";
    let program = format!(
        "import importlib.util, six\nprint(six.__version__, importlib.util.find_spec('idna'))\n{IDLE}"
    );
    site.write(&[("locked/pyproject.toml", manifest), ("locked/main.py", &program)]);
    let mut lock = Command::new(uv.join("uv"));
    lock.args([
        "lock",
        "--quiet",
        "--python",
        PYTHON,
        "--upgrade-package",
        "six==1.16.0",
    ]);
    assert!(lock.current_dir(site.path("locked")).status().unwrap().success());
    site.runs("locked", uv, "1.16.0 None").await;
    assert!(!site.constraints("locked").await.contains("platform/"));

    // A dependency's console script, and a .pth file: that of setuptools imports `_distutils_hack`.
    let program = format!(
        "import subprocess, sys\nfound = subprocess.check_output(['pyflakes', '--version'], text=True)\n\
         print(found.split()[0], '_distutils_hack' in sys.modules)\n{IDLE}"
    );
    let listed = "pyflakes==3.2.0\nsetuptools==75.8.0\n";
    site.write(&[("listed/requirements.txt", listed), ("listed/main.py", &program)]);
    site.runs("listed", uv, "3.2.0 True").await;

    let script = format!(
        "# /// script\n# dependencies = ['six==1.15.0']\n# ///\nimport quorate, six\nprint(six.__version__)\n{IDLE}"
    );
    site.write(&[("single/bot.py", &script)]);
    site.runs("single/bot.py", uv, "1.15.0").await;

    // This package has no wheel.
    let program = format!("import docopt\nprint('built', docopt.__version__)\n{IDLE}");
    site.write(&[
        ("listed/requirements.txt", "docopt==0.6.2"),
        ("listed/main.py", &program),
    ]);
    site.runs("listed", &with_python, "built 0.6.2").await;
    site.write(&[(
        "single/bot.py",
        &script.replace("# dep", "# requires-python = '<3.2'\n# dep"),
    )]);
    site.fails("single/bot.py", uv, "requires Python <3.2").await;
}

#[tokio::test]
#[ignore = "make test-system: needs Docker, uv"]
async fn pip_installs_where_uv_is_missing() {
    let site = Site::start().await;
    let (pip, wrapper) = (
        &site.path("pip"),
        format!("#!/bin/sh\nexec {}/python3 \"$@\"", site.tools.display()),
    );
    let program = format!("import markupsafe._speedups, quorate\nprint('imported')\n{IDLE}");
    site.write(&[
        ("pip/python3", &wrapper),
        ("app/requirements.txt", "markupsafe\nquorate\n"),
        ("app/main.py", &program),
    ]);
    fs::set_permissions(pip.join("python3"), fs::Permissions::from_mode(0o755)).unwrap();
    site.runs("app", pip, "imported").await;
    site.write(&[("app/requirements.txt", "markupsafe==0")]);
    site.fails("app", pip, "No matching distribution found").await;
}
