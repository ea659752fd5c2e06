"""Configs, secrets, tokens, events and the audit log."""

import csv
import io
import json
import re
import socket
import ssl
import urllib.request

from harness import until
from harness.browser import Locator, Page, expect

from quorate import Client, QuorateError

from .actions import ActionTest, choose


def row_with(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


class Settings(ActionTest):
    populated = False
    runners = 1

    def config(self, name: str) -> bytes:
        headers = {"Authorization": f"Bearer {self.cluster.token('admin')}"}
        request = urllib.request.Request(f"{self.cluster.endpoints[0]}/api/v1/configs/{name}", headers=headers)
        with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=self.cluster.ca)) as response:
            return response.read()

    def names(self, path: str) -> list[str]:
        return [item["name"] for item in self.client.api("GET", path)["items"]]

    def version(self, path: str, name: str) -> int:
        return next(item["version"] for item in self.client.api("GET", path)["items"] if item["name"] == name)

    def export(self, page: Page, form: str, command: str) -> str:
        page.get_by_role("button", name="Export").click()
        page.get_by_label("Format").select_option(form)
        with page.expect_download() as download:
            self.submit(page, "Export", command)
        return download.value.path().read_bytes().decode()

    def test_a_config_is_created_edited_and_deleted(self) -> None:
        page = self.open("/configs", role="operator")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="New config").click()
        dialog.get_by_label("Name").fill("motd")
        dialog.get_by_label("Value").fill("héllo")
        self.submit(page, "Create", "quorate config put motd --value 'héllo' --content-type text/plain --create")
        expect(page.get_by_role("group", name="Value")).to_have_text("héllo")
        self.assertEqual(self.config("motd"), "héllo".encode())

        page.get_by_role("button", name="Edit").click()
        dialog.get_by_label("Value").fill("héllo\nworld")
        expect(dialog.locator(".diff ins")).to_have_text(["world"])
        version = self.version("configs", "motd")
        self.submit(page, "Save", f"quorate config put motd FILE --content-type text/plain --if-version {version}")
        self.assertEqual(self.config("motd"), "héllo\nworld".encode())

        self.expect_status(404)
        page.get_by_role("button", name="Delete").click()
        self.submit(page, "Delete", "quorate config rm motd")
        expect(page.get_by_role("heading", level=1)).to_have_text("Configs")
        self.assertNotIn("motd", self.names("configs"))

    def test_a_config_is_not_overwritten_by_an_old_or_a_new_form(self) -> None:
        self.client.put_config("raced", "first")
        self.expect_status(412)
        page = self.open("/configs/raced", role="operator")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="Edit").click()
        dialog.get_by_label("Value").fill("mine")
        self.client.put_config("raced", "theirs")
        dialog.get_by_role("button", name="Save").click()
        expect(dialog.get_by_role("alert")).to_contain_text("has changed")
        expect(dialog.get_by_label("Value")).to_have_value("mine")
        self.visit(page, "/configs")
        page.get_by_role("button", name="New config").click()
        dialog.get_by_label("Name").fill("raced")
        dialog.get_by_role("button", name="Create").click()
        expect(dialog.get_by_role("alert")).to_contain_text("already exists")
        self.assertEqual(self.config("raced"), b"theirs")

    def test_a_config_keeps_its_line_endings_and_its_bytes(self) -> None:
        self.client.put_config("windows", "\ufeffa=1\r\nb=2\r\n")
        self.client.put_config("binary", b"\x00\x01\xfe")
        page = self.open("/configs/windows", role="operator")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="Edit").click()
        dialog.get_by_label("Value").press("Control+End")
        page.keyboard.type("c=3\n")
        dialog.get_by_role("button", name="Save").click()
        expect(dialog).to_have_count(0)
        self.assertEqual(self.config("windows"), "\ufeffa=1\r\nb=2\r\nc=3\r\n".encode())

        self.visit(page, "/configs/binary")
        expect(page.get_by_role("group", name="Value")).to_contain_text("00 01 fe")
        page.get_by_role("button", name="Edit").click()
        dialog.get_by_role("button", name="Save").click()
        expect(dialog.get_by_role("alert")).to_contain_text("Choose the file")
        dialog.get_by_label("File", exact=True).set_input_files({"name": "new.bin", "mimeType": "a/b", "buffer": b"\xff\x00"})
        dialog.get_by_role("button", name="Save").click()
        expect(page.get_by_role("group", name="Value")).to_contain_text("ff 00")
        self.assertEqual(self.config("binary"), b"\xff\x00")

    def test_configs_are_paged_and_a_viewer_sees_only_their_names(self) -> None:
        for number in range(10, 70):
            self.client.put_config(f"z-{number}", "private")
        self.client.put_secret("listed", "private")
        page = self.open("/configs", role="viewer")
        main = page.get_by_role("main")
        expect(page.locator("tbody tr")).to_have_count(50)
        page.get_by_role("button", name="Next page").click()
        expect(page.locator("tbody tr").last).to_contain_text("z-69")
        page.get_by_role("button", name="Previous page").click()
        expect(page.locator("tbody tr")).to_have_count(50)
        expect(main.get_by_role("button", name=re.compile("New|Actions"))).to_have_count(0)
        self.visit(page, "/configs/z-10")
        expect(main).to_contain_text("The value is hidden")
        self.visit(page, "/secrets")
        expect(row_with(page, "listed")).to_be_visible()
        expect(main.get_by_role("button")).to_have_count(0)

    def test_a_secret_is_set_replaced_and_deleted_without_being_shown(self) -> None:
        def value() -> str:
            return self.cluster.cli("agent", "run", "--rm", "--secret", "tls-key=KEY", "--", "sh", "-c", 'echo "$KEY"')

        page = self.open("/secrets", role="operator")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="New secret").click()
        dialog.get_by_label("Name").fill("tls-key")
        dialog.get_by_label("Value").fill("line one\nline two")
        expect(dialog.get_by_label("Value")).to_have_css("-webkit-text-security", "disc")
        self.submit(page, "Create", "quorate secret put tls-key FILE --create")
        self.assertEqual(value(), "line one\nline two\n")

        choose(page, "Actions for tls-key", "Replace value")
        dialog.get_by_label("Value").fill("short")
        self.submit(page, "Replace", f"quorate secret put tls-key FILE --if-version {self.version('secrets', 'tls-key')}")
        self.assertEqual(value(), "short\n")

        expect(row_with(page, "tls-key")).to_contain_text("No agent")
        until("the job is removed", lambda: not any(agent["spec"]["secrets"] for agent in self.client.agents()))
        choose(page, "Actions for tls-key", "Delete")
        self.submit(page, "Delete", "quorate secret rm tls-key")
        self.assertNotIn("tls-key", self.names("secrets"))

    def create_token(self, page: Page, command: str) -> str:
        dialog = page.get_by_role("dialog")
        expect(dialog.locator(".command code")).to_have_text(command)
        self.assert_command_parses(command)
        dialog.get_by_role("button", name="Create").click()
        token = dialog.locator(".new-token code").inner_text()
        dialog.get_by_role("button", name="Copy token").click()
        expect(dialog.get_by_role("button", name="Copied")).to_be_visible()
        self.assertEqual(page.evaluate("navigator.clipboard.readText()"), token)
        dialog.get_by_role("button", name="Done").click()
        expect(page.locator("body")).not_to_contain_text(token)
        return token

    def test_an_api_token_is_shown_once_and_revoked(self) -> None:
        page = self.open("/tokens")
        page.get_by_role("button", name="New API token").click()
        page.get_by_role("dialog").get_by_label("Name").fill("builder")
        page.get_by_label("Role").select_option("operator")
        page.get_by_label("Expires").select_option("7d")
        token = self.create_token(page, "quorate token create builder --role operator --expires 7d")
        expect(row_with(page, "builder")).to_contain_text(re.compile("in [67]d"))
        with Client(self.cluster.endpoints, token=token, ca=self.cluster.ca) as client:
            self.assertEqual(client.api("GET", "sign-in")["role"], "operator")
            row_with(page, "builder").get_by_role("button", name="Revoke").click()
            self.submit(page, "Revoke", "quorate token revoke builder")
            self.assertNotIn("builder", self.names("tokens"))
            self.assertRaises(QuorateError, client.agents)

    def test_a_cluster_without_namespaces_shows_them_to_admins_only(self) -> None:
        page = self.open("/agents", role="operator")
        expect(page.locator("body")).not_to_contain_text("amespace")
        page = self.open("/agents")
        expect(page.get_by_role("main")).not_to_contain_text("amespace")
        page.get_by_role("link", name="Namespaces").click()
        expect(page.get_by_text("No namespaces yet")).to_be_visible()

    def test_a_join_token_is_shown_once_and_revoked(self) -> None:
        def created() -> list[dict[str, object]]:
            return [one for one in self.client.api("GET", "cluster/join-tokens")["items"] if one["labels"].get("rack")]

        page = self.open("/tokens")
        page.get_by_role("button", name="New join token").click()
        page.get_by_label("Uses").fill("")
        page.get_by_label("Expires").select_option("never")
        page.get_by_label("Labels").fill("rack=7, disk=ssd")
        page.get_by_label("Docker Engine").check()
        options = "--role runner --uses unlimited --expires never --label rack=7 --label disk=ssd --engine"
        self.create_token(page, f"quorate cluster join-token create {options}")
        [token] = created()
        self.assertEqual((token["uses_left"], token["expires_at"], token["labels"]), (None, None, {"rack": "7", "disk": "ssd"}))
        self.assertTrue(token["engine"])
        expect(row_with(page, "rack=7")).to_contain_text("with engine")
        row_with(page, "rack=7").get_by_role("button", name="Revoke").click()
        self.submit(page, "Revoke", f"quorate cluster join-token revoke {token['id']}")
        self.assertEqual(created(), [])

    def test_a_failing_export_needs_attention(self) -> None:
        # It does not listen, so it refuses connections.
        collector = socket.socket()
        self.addCleanup(collector.close)
        collector.bind(("127.0.0.1", 0))
        self.cluster.cli("cluster", "settings", f"telemetry.endpoint=http://127.0.0.1:{collector.getsockname()[1]}")
        self.addCleanup(self.cluster.cli, "cluster", "settings", "--unset=telemetry.endpoint")
        self.cluster.create_token("audited", "viewer")

        def checks() -> list[str]:
            return [one["name"] for one in self.client.api("GET", "cluster/health")["checks"]]

        until("health has the warning", lambda: "telemetry" in checks())
        page = self.open("/?problems=all")
        expect(page.locator("ul.attention")).to_contain_text("cannot export")

    def test_events_are_live_filtered_paged_and_exported(self) -> None:
        page = self.open("/events?object=spare", role="viewer")
        expect(page.get_by_text("Nothing matches")).to_be_visible()
        self.client.api("POST", "containers", {"name": "spare"})
        for number in range(30):
            self.client.api("POST", "containers/spare/cordon", {"reason": f'=SUM({number},"x")'})
            self.client.api("POST", "containers/spare/uncordon")
        rows = page.locator("tbody tr")
        expect(rows.nth(1)).to_contain_text("SUM(29")
        expect(rows).to_have_count(50)
        page.get_by_role("button", name="Next page").click()
        expect(rows).to_have_count(11)
        expect(rows.last).to_contain_text("Registered")
        page.get_by_label("Name or reason").fill("sum(2")
        page.get_by_label("Kind of object").select_option("container")
        expect(rows.first).to_contain_text("SUM(29")
        expect(rows.last).to_contain_text('SUM(2,"x")')

        command = "quorate events --kind container --object spare -n 1000 -o jsonl > events.jsonl"
        stored = self.client.api("GET", "events", object="spare", q="sum(2")["items"][::-1]
        self.assertEqual(len(stored), 11)
        self.assertEqual([json.loads(line) for line in self.export(page, "jsonl", command).splitlines()], stored)
        records = list(csv.DictReader(io.StringIO(self.export(page, "csv", command))))
        self.assertEqual([record["reason"] for record in records], [f"'{event['reason']}" for event in stored])

    def test_an_export_stops_at_its_bound(self) -> None:
        # Each replica that cannot be placed has an event when it starts to wait, and another when it is stopped.
        self.cluster.deploy("crowd", wait=False, replicas=1000, constraints="zone=nowhere")
        self.addCleanup(self.client.remove, "crowd")
        for verb in ("stop", "start") * 6:
            self.client.api("POST", f"agents/crowd/{verb}")
        page = self.open("/events?object=crowd")
        text = self.export(page, "jsonl", "quorate events --object crowd -n 1000 -o jsonl > events.jsonl")
        self.assertEqual(len({json.loads(line)["id"] for line in text.splitlines()}), 10_000)
        expect(page.get_by_text("Exported the newest 10,000 events")).to_be_visible()

    def test_audit_is_filtered_and_exported_for_admins_only(self) -> None:
        token = self.cluster.create_token("auditee", "operator")
        self.cluster.cli("config", "put", "audited", "--value", "private", token=token)
        self.cluster.cli("config", "rm", "audited", token=token)
        page = self.open("/audit")
        page.get_by_role("link", name="auditee").first.click()
        expect(page.locator("tbody tr")).to_contain_text(["configs.delete", "configs.put"])
        page.get_by_label("Operation").fill("configs.put")
        page.keyboard.press("Enter")
        expect(page.locator("tbody tr")).to_have_count(1)
        text = self.export(
            page, "csv", "quorate cluster audit --by auditee --operation configs.put -n 1000 -o jsonl > audit.jsonl"
        )
        [record] = csv.DictReader(io.StringIO(text))
        self.assertEqual((record["token_name"], record["operation"], record["name"]), ("auditee", "configs.put", "audited"))

        operator = self.open("/audit", role="operator")
        expect(operator.get_by_role("main")).to_contain_text("needs the admin role")
        self.visit(operator, "/tokens")
        expect(operator.get_by_role("main")).to_contain_text("needs the admin role")

    def test_long_names_leave_the_other_columns_of_the_audit_in_view(self) -> None:
        name, person = "w" * 63, "w" * 200 + "@example.org"
        self.cluster.cli("config", "put", name, "--value", "1", token=self.cluster.create_token(name, "operator"))
        records = self.client.api("GET", "audit", object=name)
        records["items"][0]["identity"] = {"name": person}
        page = self.open()
        page.set_viewport_size({"width": 1280, "height": 800})
        page.route("**/api/v1/audit*", lambda route: route.fulfill(json=records))
        self.visit(page, "/audit")
        expect(page.get_by_text(person)).to_have_attribute("title", person)
        expect(page.get_by_role("columnheader", name="Revision")).to_be_in_viewport(ratio=1)
