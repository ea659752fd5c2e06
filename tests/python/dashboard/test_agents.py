"""The list of agents, an agent's tabs, the spec editor, and every action on an agent."""

import hashlib
import json
import re
import time
from pathlib import Path
from typing import Any

from harness import until
from harness.browser import Locator, Page, expect

from .actions import ActionTest, choose, row


def dry_run(scope: Page | Locator) -> Locator:
    return scope.get_by_role("group", name="Dry run")


def editor(page: Page) -> Locator:
    return page.get_by_role("textbox", name="Spec")


def edit(page: Page, **fields: Any) -> None:
    editor(page).fill(json.dumps(json.loads(editor(page).input_value()) | fields, indent=2))


class Agents(ActionTest):
    # The agents of the standard population keep the processor busy, and these tests need only idle ones.
    populated = False

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for runner, zone in zip(cls.cluster.runners, "abc", strict=True):
            cls.cluster.cli("container", "label", runner, "--label", f"zone={zone}")
        cls.cluster.cli("container", "register", "db-1")
        batch = {"wait": False, "labels": {"tier": "batch"}}
        cls.cluster.deploy("trainer", resources={"gpus": 8}, **batch)
        cls.client.api("POST", "agents/trainer/checkpoints", b"weights")
        failing = ["-c", "echo 'unknown column' >&2; exit 3"]
        cls.cluster.deploy("import", kind="job", restart="never", command="sh", args=failing, **batch)
        for version in ("1.0", "1.1"):
            cls.cluster.deploy("web", replicas=3, env={"VERSION": version})

    def spec(self, name: str) -> dict[str, Any]:
        return self.client.agent(name)["spec"]

    def wait_for_state(self, name: str, state: str) -> None:
        until(f"{name} is {state}", lambda: self.client.agent(name)["state"] == state)

    def exists(self, name: str) -> bool:
        return any(agent["name"] == name for agent in self.client.agents())

    def apply(self, page: Page, name: str) -> None:
        page.get_by_role("button", name="Apply").click()
        self.submit_matching(page, "Apply", rf"quorate agent deploy -f {name}\.json --reset --if-version \d+")

    def submit_matching(self, page: Page, button: str, pattern: str) -> None:
        command = page.get_by_role("dialog").locator(".command code")
        expect(command).to_have_text(re.compile(f"^{pattern}$"))
        self.submit(page, button, command.inner_text())

    def test_list_filters_by_label_and_state(self) -> None:
        page = self.open("/agents?selector=tier%3Dbatch")
        names = page.locator("tbody a.name")
        expect(names).to_have_text(["import", "trainer"])
        expect(row(page, "trainer")).to_contain_text("0/1")
        page.get_by_role("button", name=re.compile("^Failed")).click()
        expect(names).to_have_text(["import"])
        expect(row(page, "import")).to_contain_text("last output: unknown column")
        names.click()
        expect(page.get_by_role("heading", level=1)).to_have_text("import")

    def test_activity_shows_usage_and_a_timeline(self) -> None:
        page = self.open("/agents/web/activity", role="viewer")
        expect(page.locator("line-chart").filter(has_text="Highest")).to_have_count(2)
        expect(page.locator("line-chart").last).to_contain_text("MiB")
        events = page.get_by_role("table", name="Events")
        expect(events).to_contain_text(re.compile("rollout.done", re.IGNORECASE))
        expect(events).not_to_contain_text(re.compile("rollout.started", re.IGNORECASE))

    def test_a_viewer_sees_no_action_and_no_value(self) -> None:
        page = self.open("/agents", role="viewer")
        main = page.get_by_role("main")
        expect(row(page, "web")).to_contain_text("3/3")
        expect(main.get_by_role("button", name="Actions for")).to_have_count(0)
        expect(main.get_by_role("link", name="Deploy")).to_have_count(0)
        self.visit(page, "/agents/web/spec")
        tabs = page.get_by_role("navigation", name="Agent").get_by_role("link")
        expect(tabs).to_have_text(["Replicas", "Activity", "Events", "Placement", "Generations", "Checkpoints", "Spec"])
        expect(page.get_by_role("group", name="Spec")).to_contain_text('"VERSION": "(hidden)"')
        expect(main.get_by_role("button")).to_have_count(0)
        for path in ("/agents/web/generations", "/agents/trainer/checkpoints"):
            self.visit(page, path)
            expect(main.get_by_role("table")).to_be_visible()
            expect(main.get_by_role("table").get_by_role("button")).to_have_count(0)
        for path in ("/agents/web/output", "/agents/web/terminal", "/agents/web/edit", "/deploy"):
            self.visit(page, path)
            expect(main).to_contain_text("needs the operator role")

    def test_replicas_are_paged_by_the_manager(self) -> None:
        self.cluster.deploy("many", wait=False, replicas=60, constraints="zone=nowhere")
        self.addCleanup(self.client.remove, "many")
        page = self.open("/agents/many")
        expect(page.locator("tbody tr")).to_have_count(50)
        with page.expect_request(re.compile("tables/agents/many/replicas.*offset=50")):
            page.get_by_role("button", name="Next page").click()
        expect(page.locator("tbody a.name")).to_have_text([f"many/{ordinal}" for ordinal in range(51, 61)])

    def test_placement_events_and_spec(self) -> None:
        page = self.open("/agents/trainer/placement")
        expect(row(page, "runner-1")).to_contain_text("No room")
        expect(row(page, "db-1")).to_contain_text("Not ready")
        expect(page.get_by_text("8 GPUs", exact=True)).to_be_visible()
        self.visit(page, "/agents/import/events")
        expect(page.locator("tbody tr").first).to_contain_text("Failed")
        self.visit(page, "/agents/web/spec")
        with page.expect_download() as download:
            page.get_by_role("button", name="Download").click()
        self.assertEqual(json.loads(download.value.path().read_text()), self.spec("web"))

    def test_generations_are_compared_and_rolled_back(self) -> None:
        self.expect_status(409)
        for version in ("a", "b", "c"):
            self.cluster.deploy("versioned", env={"VERSION": version})
        page = self.open("/agents/versioned/generations", role="operator")
        expect(page.locator(".diff del")).to_have_text(['"VERSION": "b"'])
        expect(page.locator(".diff ins")).to_have_text(['"VERSION": "c"'])
        page.get_by_label("Compare with").select_option("1")
        expect(page.locator(".diff del")).to_have_text(['"VERSION": "a"'])
        row(page, "Generation 1").get_by_role("button", name="Roll back").click()
        expect(dry_run(page).locator("ins")).to_have_text(['"VERSION": "a"'])
        expect(dry_run(page)).to_contain_text("1 process")
        self.assertEqual(self.spec("versioned")["env"], {"VERSION": "c"})
        page.get_by_label("Also restore its saved data").check()
        expect(page.get_by_role("dialog")).to_contain_text("no intact checkpoint of generation 1")
        page.get_by_label("Also restore its saved data").uncheck()
        self.submit(page, "Roll back", "quorate agent rollback versioned --to 1")
        self.assertEqual(self.spec("versioned")["env"], {"VERSION": "a"})

    def test_a_blocked_rollout_shows_its_progress_and_is_rolled_back(self) -> None:
        self.cluster.deploy("blocked", replicas=2)
        page = self.open("/agents/blocked", role="operator")
        self.cluster.deploy("blocked", wait=False, replicas=2, constraints="zone=nowhere")
        progress = page.get_by_role("progressbar", name="Rollout progress")
        expect(progress).to_have_attribute("aria-valuetext", "0 of 2 replicas updated")
        expect(page.get_by_text("The next replica cannot be replaced")).to_be_visible()
        page.get_by_role("button", name="Roll back").click()
        self.submit(page, "Roll back", "quorate agent rollback blocked")
        self.assertEqual(self.spec("blocked")["constraints"], "")
        expect(progress).to_have_count(0)

    def test_scale_previews_its_effect(self) -> None:
        self.cluster.deploy("scaled", replicas=3)
        page = self.open("/agents/scaled", role="operator")
        page.get_by_role("button", name="Scale", exact=True).click()
        page.get_by_role("dialog").get_by_label("Replicas").fill("1")
        expect(dry_run(page)).to_contain_text("2 processes")
        self.assertEqual(self.spec("scaled")["replicas"], 3)
        self.submit(page, "Scale", "quorate agent scale scaled 1")
        self.assertEqual(self.spec("scaled")["replicas"], 1)
        expect(page.locator("tbody tr")).to_have_count(1)

    def test_a_dangerous_change_is_refused_until_it_is_allowed(self) -> None:
        script = 'echo row > "$QUORATE_STATE_DIR/rows.db"; exec sleep 1000'
        self.cluster.deploy("ledger", command="sh", args=["-c", script], checkpoint={"directory": True})
        until("the database is saved", lambda: any(save["bytes"] > 1024 for save in self.client.saves("ledger")))
        self.expect_status(409)
        page = self.open("/agents/ledger", role="operator")
        page.get_by_role("button", name="Scale", exact=True).click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Replicas").fill("2")
        dialog.get_by_role("button", name="Scale", exact=True).click()
        expect(dialog).to_contain_text("Nothing was changed")
        self.assertEqual(self.spec("ledger")["replicas"], 1)
        dialog.get_by_label("rows.db").check()
        self.submit(page, "Scale", "quorate agent scale ledger 2 --separate-files")
        self.assertEqual(self.spec("ledger")["replicas"], 2)

    def test_restart_pause_resume_stop_start_and_delete(self) -> None:
        self.cluster.deploy("cycled")
        epoch = self.client.agent("cycled")["epoch"]
        page = self.open("/agents?q=cycled", role="operator")
        choose(page, "Actions for cycled", "Restart")
        self.submit(page, "Restart", "quorate agent restart cycled")
        until("the replica is replaced", lambda: self.client.agent("cycled")["epoch"] > epoch)
        for label, state in (("Pause", "paused"), ("Resume", "running"), ("Stop", "stopped"), ("Start", "running")):
            choose(page, "Actions for cycled", label)
            self.submit(page, label, f"quorate agent {label.lower()} cycled")
            self.wait_for_state("cycled", state)
            expect(row(page, "cycled").locator(".badge").first).to_have_text(state.capitalize())
        self.visit(page, "/agents/cycled")
        choose(page, "More actions", "Delete")
        expect(page.get_by_role("dialog").get_by_role("button", name="Delete")).to_be_disabled()
        page.get_by_label("Type cycled to confirm").fill("cycled")
        self.expect_status(404)
        self.submit(page, "Delete", "quorate agent rm cycled")
        expect(page.get_by_role("heading", level=1)).to_have_text("Agents")
        until("the agent is gone", lambda: not self.exists("cycled"))

    def test_migrate_to_a_chosen_container(self) -> None:
        self.cluster.deploy("moved")
        source = self.client.agent("moved")["container_name"]
        target = next(runner for runner in self.cluster.runners if runner != source)
        page = self.open("/agents/moved", role="operator")
        choose(page, "Actions for moved/1", "Migrate")
        expect(page.locator("datalist option")).to_have_count(2)
        self.expect_status(404)
        page.get_by_label("Destination").fill("nowhere")
        page.get_by_role("dialog").get_by_role("button", name="Migrate").click()
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("nowhere")
        page.get_by_label("Destination").fill(target)
        self.submit(page, "Migrate", f"quorate agent migrate moved --replica 1 --to {target}")
        until("the replica has moved", lambda: self.client.agent("moved")["container_name"] == target)
        expect(row(page, "moved/1")).to_contain_text(target)

    def test_cancel_a_migration(self) -> None:
        # The standby never reports that it is ready, so the migration waits.
        script = '[ "$QUORATE_EPOCH" = 0 ] || touch "$QUORATE_WORK_DIR/active"; exec sleep 3600'
        health = {"kind": "exec", "command": ["sh", "-c", 'test -f "$QUORATE_WORK_DIR/active"'], "interval_seconds": 1}
        health["grace_seconds"] = 600
        self.cluster.deploy("kept", command="sh", args=["-c", script], handover="standby", health=health)
        migration = self.client.api("POST", "agents/kept/migrate", {})["id"]
        page = self.open("/agents/kept", role="operator")
        expect(row(page, "kept/1")).to_contain_text("Migrating")
        choose(page, "Actions for kept/1", "Cancel migration")
        self.submit(page, "Keep the replica in place", f"quorate migration cancel {migration}")
        until("it is undone", lambda: self.client.api("GET", f"migrations/{migration}")["step"] == "undone")

    def test_a_save_is_browsed_and_restored_from_the_timeline(self) -> None:
        def run(script: str) -> str:
            return self.cluster.cli("agent", "exec", "memo", "--", "sh", "-c", f"cd $QUORATE_STATE_DIR; {script}")

        self.cluster.deploy("memo", command="sleep", args=["3600"], checkpoint={"directory": True})
        self.addCleanup(self.client.remove, "memo")
        run("echo good > page")
        self.cluster.cli("agent", "pause", "memo", "--wait")
        version = self.client.saves("memo")[-1]["version"]
        self.cluster.cli("agent", "resume", "memo", "--wait")
        run("echo bad > page")
        until("it has saved again", lambda: self.client.saves("memo")[-1]["version"] > version)

        page = self.open("/agents/memo", role="operator")
        expect(page.locator(".stat", has_text="Lag")).to_contain_text(re.compile(r"\d (µs|ms|s)"))
        page.get_by_role("link", name=re.compile(r"^Files .*KiB")).click()
        page.get_by_role("link", name=str(version), exact=True).click()
        page.get_by_role("table", name="Files").get_by_role("button", name="Download").click()
        with page.expect_download() as download:
            self.submit(page, "Download", f"quorate agent files memo ./page --at {version} --out ./page")
        self.assertEqual(download.value.path().read_text(), "good\n")
        self.assert_accessible(page)

        # The mark of a minute stands for its last save.
        page.get_by_role("group", name="Last hour").get_by_role("button").last.click()
        expect(page.get_by_role("dialog")).to_contain_text("quorate agent restore memo --to ")
        page.keyboard.press("Escape")
        choose(page, f"Actions for checkpoint {version}", "Restore")
        self.submit(page, "Restore", f"quorate agent restore memo --to {version}")
        expect(page.get_by_text(f"Requested a restore of memo/1 to save {version}.").first).to_be_visible()
        expect(page.get_by_role("table", name="Checkpoints")).to_contain_text(f"Restored from {version}")
        self.wait_for_state("memo", "running")
        self.assertEqual(run("cat page"), "good\n")

    def test_the_page_has_the_url_and_the_time_of_the_current_generation(self) -> None:
        spec = {"wait": False, "constraints": "zone=nowhere", "expose": {"protocol": "http"}}
        self.cluster.deploy("site", **spec)
        self.addCleanup(self.client.remove, "site")
        created = self.client.agent("site")["deployed_at"]
        until("a second has passed", lambda: time.time() * 1000 > created + 1000)
        self.cluster.deploy("site", env={"VERSION": "2"}, **spec)
        updated = next(one["until"] for one in self.client.api("GET", "agents/site/history")["items"] if one["until"])
        page = self.open("/agents/site")
        expect(page.locator(".page-header")).to_contain_text(self.client.api("GET", "gateway/agents/site")["host_url"])
        shown = page.locator(".stat", has_text="Deployed").locator("time")
        expect(shown).to_have_attribute("title", re.compile(rf":\d\d:{updated // 1000 % 60:02}\b"))

    def test_checkpoints_are_downloaded_and_deleted(self) -> None:
        self.cluster.deploy("saved", wait=False, constraints="zone=nowhere")
        content = bytes(range(256)) * 1000
        version = self.client.api("POST", "agents/saved/checkpoints", content)["version"]
        page = self.open("/agents/saved/checkpoints", role="operator")
        expect(page.get_by_role("table")).to_contain_text(hashlib.sha256(content).hexdigest())
        choose(page, f"Actions for checkpoint {version}", "Download")
        with page.expect_download() as download:
            self.submit(page, "Download", f"quorate agent checkpoint get saved {version} --out saved-1-{version}.bin")
        self.assertEqual(download.value.path().read_bytes(), content)
        choose(page, f"Actions for checkpoint {version}", "Delete")
        self.submit(page, "Delete", f"quorate agent checkpoint rm saved {version}")
        self.assertEqual(self.client.api("GET", "agents/saved/checkpoints")["items"], [])
        expect(page.get_by_text("No checkpoints yet")).to_be_visible()
        self.assert_command_parses(page.locator(".empty .command code").inner_text())

    def test_a_replica_that_went_back_names_its_save(self) -> None:
        self.cluster.deploy("diary", checkpoint={"directory": True})
        self.addCleanup(self.client.api, "DELETE", "agents/diary")
        until("the first save", lambda: self.client.api("GET", "agents/diary/checkpoints")["items"])
        page = self.open("/agents/diary", role="operator")
        directory = self.cluster.cli("agent", "exec", "diary", "--", "printenv", "QUORATE_STATE_DIR").strip()
        # Without its marker, the runner neither saves nor reuses the directory.
        (marker,) = self.cluster.directory.glob(f"runner-*/agents/replicas/{Path(directory).parent.name}/state.json")
        marker.unlink()
        self.cluster.cli("agent", "restart", "diary")
        expect(page.locator(".notice").get_by_text("replica 1 went back to its save of")).to_be_visible()

    def test_deploy_validates_and_predicts_before_it_changes_anything(self) -> None:
        self.expect_status(400, 409, 422)
        page = self.open("/deploy", role="operator")
        deploy, alert = page.get_by_role("button", name="Deploy"), page.get_by_role("main").get_by_role("alert")
        problems = [
            ('{\n"name": "fresh",\n"comand": "sh"\n}', "did you mean command"),
            ('name = "fresh"', "This editor takes JSON"),
            ('{"name": "fresh", "command": "sh", "replicas": 0}', "out of range"),
            ('{"name": "web", "command": "sh"}', "web"),
            ('{"name": "fresh", "command": "sh", "env": {"KEY": "(hidden)"}}', "the placeholder that viewers see"),
        ]
        for text, message in problems:
            editor(page).fill(text)
            expect(alert).to_contain_text(message)
            expect(deploy).to_be_disabled()
            if "comand" in text:
                expect(page.locator(".gutter .invalid")).to_have_text("3")
        editor(page).fill('{"name": "fresh", "command": "sleep", "args": ["3600"], "constraints": "zone=nowhere"}')
        expect(dry_run(page)).to_contain_text("1 replica would wait")
        edit(page, constraints="zone=b", replicas=2)
        expect(dry_run(page)).to_contain_text("runner-2 × 2")
        deploy.click()
        self.assertFalse(self.exists("fresh"))
        self.submit(page, "Deploy", "quorate agent deploy -f fresh.json")
        expect(page.get_by_role("heading", level=1)).to_have_text("fresh")
        self.wait_for_state("fresh", "running")
        self.assertEqual(self.client.agent("fresh")["container_name"], "runner-2")

    def test_the_examples_are_valid(self) -> None:
        page = self.open("/deploy", role="operator")
        expect(dry_run(page)).to_contain_text("runner-")
        page.get_by_label("Example").select_option("Job")
        page.get_by_role("button", name="Deploy").click()
        self.submit(page, "Deploy", "quorate agent deploy -f report.json")
        until("the job has succeeded", lambda: self.client.agent("report")["replicas"][0]["exit_code"] == 0)
        # This cluster has no engine, which is checked only after the spec.
        self.expect_status(409)
        self.visit(page, "/deploy")
        page.get_by_label("Example").select_option("Image")
        expect(page.get_by_role("main").get_by_role("alert")).to_contain_text("quorate pool images")

    def test_edit_changes_only_what_was_edited_and_its_command_works(self) -> None:
        self.cluster.deploy("edited", env={"PASSWORD": "kept", "MODE": "slow"}, subscribe=["news.>"], priority=7)
        before = self.spec("edited")
        page = self.open("/agents/edited/edit", role="operator")
        expect(dry_run(page)).to_contain_text("No differences")
        expect(page.get_by_role("button", name="Apply")).to_be_disabled()
        editor(page).fill(editor(page).input_value().replace("slow", "fast"))
        expect(dry_run(page).locator("ins")).to_have_text(['"MODE": "fast",'])
        expect(dry_run(page)).to_contain_text("1 process")
        page.get_by_role("button", name="Apply").click()
        with page.expect_download() as download:
            page.get_by_role("button", name="edited.json").click()
        download.value.save_as(self.cluster.home / "edited.json")
        self.cluster.cli("agent", "deploy", "-f", "edited.json", "--reset", "--dry-run")

        # A new state changes the agent's version, but not its spec, so the write is repeated.
        self.expect_status(412)
        self.cluster.cli("agent", "pause", "edited", "--wait")
        self.submit_matching(page, "Apply", r"quorate agent deploy -f edited\.json --reset --if-version \d+")
        self.assertEqual(self.spec("edited"), before | {"env": {"PASSWORD": "kept", "MODE": "fast"}})

    def test_a_concurrent_edit_is_not_overwritten(self) -> None:
        self.cluster.deploy("shared", env={"A": "1", "B": "1", "C": "1"})
        page = self.open("/agents/shared/edit", role="operator")
        edit(page, env={"A": "mine", "B": "1", "C": "mine"})
        page.get_by_role("button", name="Apply").click()
        self.cluster.deploy("shared", env={"A": "1", "B": "theirs", "C": "theirs"})
        self.expect_status(412)
        dialog = page.get_by_role("dialog")
        dialog.get_by_role("button", name="Apply").click()
        expect(dialog.get_by_role("alert")).to_contain_text("the spec has changed")
        self.assertEqual(self.spec("shared")["env"], {"A": "1", "B": "theirs", "C": "theirs"})
        dialog.get_by_role("button", name="Cancel").click()
        page.get_by_role("button", name="Merge my edits").click()
        expect(page.get_by_text("Both edits changed env.C.")).to_be_visible()
        self.apply(page, "shared")
        self.assertEqual(self.spec("shared")["env"], {"A": "mine", "B": "theirs", "C": "mine"})

    def test_a_field_of_a_newer_manager_is_sent_back_unchanged(self) -> None:
        def add_field(route: Any) -> None:
            if route.request.method != "GET":
                return route.fallback()
            body = json.dumps(self.client.agent("web")).replace('"spec": {', '"spec": {"newer": 9007199254740993, ')
            return route.fulfill(body=body, content_type="application/json")

        self.expect_status(400)
        page = self.open("/agents", role="operator")
        page.route("**/api/v1/agents/web", add_field)
        with page.expect_request(re.compile("dry_run=true")) as check:
            self.visit(page, "/agents/web/edit")
        self.assertEqual(check.value.post_data_json["newer"], 9007199254740993)

    def test_a_schedule_shows_its_runs_and_starts_one_now(self) -> None:
        job = {"kind": "job", "restart": "never", "command": "true", "args": []}
        self.cluster.deploy("leap-day", wait=False, schedule={"cron": "0 3 29 2 *", "timezone": "Europe/Berlin"}, **job)
        page = self.open("/agents/leap-day", role="operator")
        expect(page.get_by_role("heading", name="Schedule")).to_contain_text("0 3 29 2 *")
        expect(page.get_by_text(re.compile("^Next run in "))).to_be_visible()
        expect(page.get_by_text("No runs yet")).to_be_visible()
        page.get_by_role("button", name="Run now").click()
        self.submit(page, "Run now", "quorate agent start leap-day")
        expect(page.get_by_role("table", name="Runs")).to_contain_text(re.compile("Succeeded.*Started manually"))
        self.assertEqual([run["result"] for run in self.client.agent("leap-day")["schedule"]["runs"]], ["succeeded"])

    def test_a_sleeping_agent_is_marked_and_can_be_woken(self) -> None:
        self.cluster.deploy("dozer", wait=False, sleep_after_seconds=1)
        page = self.open("/agents", role="operator")
        expect(row(page, "dozer")).to_contain_text("Sleeping")
        self.visit(page, "/agents/dozer")
        expect(page.locator(".page-header")).to_contain_text("Sleeping")
        epoch = self.client.agent("dozer")["epoch"]
        page.get_by_role("button", name="Wake").click()
        self.submit(page, "Wake", "quorate agent start dozer")
        until("a replica is placed again", lambda: self.client.agent("dozer")["epoch"] > epoch)

    def test_keys_are_filtered_edited_and_deleted(self) -> None:
        self.cluster.deploy("carts", keyed=True)
        for key in ("eu/a&b", "eu/c", "us/d"):
            self.client.put_state(f"carts@{key}", {"id": 9007199254740993, "items": 1})
        self.client.send("carts@eu/a&b", "add tea")
        page = self.open("/agents/carts", role="operator")
        page.get_by_role("link", name="Keys").click()
        page.get_by_label("Keys that start with").fill("eu/")
        expect(page.locator("tbody a")).to_have_text(["eu/a&b", "eu/c"])
        page.get_by_role("link", name="eu/a&b").click()
        expect(page.get_by_text("add tea")).to_be_visible()
        self.assert_accessible(page)

        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="Edit state").click()
        version = self.client.put_state("carts@eu/a&b", {"id": 9007199254740993, "items": 2})
        self.expect_status(404, 412)
        dialog.get_by_role("button", name="Save").click()
        expect(dialog.get_by_role("alert")).to_contain_text("has changed")
        page.keyboard.press("Escape")
        expect(page.get_by_role("group", name="State")).to_contain_text('"items": 2')
        page.get_by_role("button", name="Edit state").click()
        text = dialog.get_by_role("textbox", name="State")
        text.fill(text.input_value().replace('"items": 2', '"items": 3'))
        self.submit(page, "Save", f"quorate key put 'carts@eu/a&b' FILE --if-version {version}")
        self.assertEqual(self.client.read_state("carts@eu/a&b")["state"], {"id": 9007199254740993, "items": 3})

        page.get_by_role("link", name="eu/c").click()
        page.get_by_role("button", name="Delete key").click()
        self.submit(page, "Delete key", "quorate key rm carts@eu/c")
        self.assertEqual([key["key"] for key in self.client.keys("carts")], ["eu/a&b", "us/d"])

    def test_emergency_stop_shows_its_matches_and_resumes_exactly_those(self) -> None:
        for name in ("spender-a", "spender-b", "spender-idle"):
            self.cluster.deploy(name, labels={"team": "billing"})
        self.cluster.cli("agent", "pause", "spender-idle", "--wait")
        page = self.open("/agents", role="operator")
        page.get_by_role("link", name="Emergency stop").click()
        matches, review = page.get_by_role("status", name="Matches"), page.get_by_role("button", name="Review and stop")
        page.get_by_label("Label selector").fill("team=nobody")
        expect(matches).to_have_text("0 agents match")
        expect(review).to_be_disabled()
        page.get_by_label("Agents", exact=True).select_option("all")
        expect(matches).to_contain_text(f"{len(self.client.agents())} agents match")
        page.get_by_label("Agents", exact=True).select_option("selector")
        page.get_by_label("Label selector").fill("team=billing")
        page.get_by_label("Reason").fill("over budget")
        review.click()
        expect(page.get_by_role("dialog").get_by_role("link")).to_have_text(["spender-a", "spender-b", "spender-idle"])
        expect(page.get_by_role("dialog")).to_contain_text("2 would be paused")
        self.assertEqual(self.client.emergency_stops(), [])
        self.submit(page, "Stop agents", "quorate emergency stop --selector team=billing --reason 'over budget'")
        expect(page.get_by_role("group", name="Progress")).to_contain_text("No process is running")
        states = {name: self.client.agent(name)["state"] for name in ("spender-a", "spender-b", "web")}
        self.assertEqual(states, {"spender-a": "paused", "spender-b": "paused", "web": "running"})

        viewer = self.open("/stops", role="viewer")
        expect(viewer.get_by_role("table", name="Active stops")).to_contain_text("over budget")
        expect(viewer.get_by_role("main").get_by_role("button")).to_have_count(0)

        page.get_by_role("main").get_by_role("button", name="Resume").click()
        self.submit(page, "Resume", f"quorate emergency resume {self.client.emergency_stops()[0]['id']}")
        self.wait_for_state("spender-a", "running")
        self.wait_for_state("spender-b", "running")
        self.assertEqual(self.client.agent("spender-idle")["state"], "paused")
        expect(page.get_by_role("table", name="Resumed stops")).to_contain_text("over budget")
