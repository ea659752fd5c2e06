"""Backups to SeaweedFS, and a restore from there."""

import os

from harness import PATIENCE, until
from harness.seaweed import CREDENTIALS, RELAY_PORT, SECRET, TLS_PORT, Proxied, Proxy, Relay, Seaweed

from .backup_case import RECIPIENT, BackupTest

# A backup with this checkpoint has two parts.
CHECKPOINT_BYTES = 12 << 20


class S3Test(BackupTest):
    s3: Seaweed

    @classmethod
    def setUpClass(cls) -> None:
        cls.s3 = Seaweed()
        cls.addClassCleanup(cls.s3.close)
        os.environ["SSL_CERT_FILE"] = str(cls.s3.certificate)
        super().setUpClass()


class Restore(S3Test):
    runners = 1

    def test_one_command_adds_s3_and_a_restore_needs_no_cluster(self) -> None:
        url = f"https://localhost:{TLS_PORT}/backups/prod/eu"
        self.cluster.deploy("web", on_disconnect="exclusive")
        checkpoint = self.store_checkpoint("shop", CHECKPOINT_BYTES)
        self.assertIn("backups are off", self.quorate(f"backup s3 {url}", code=1, **CREDENTIALS))
        self.quorate(f"cluster settings backups.recipients={RECIPIENT}")
        self.assertIn("AWS_ACCESS_KEY_ID", self.quorate(f"backup s3 {url}", code=2))
        self.quorate(f"backup s3 {url}", **CREDENTIALS)
        self.assertTrue(self.s3.objects("prod/eu"))

        # Mistakes leave the working settings in place.
        wrong = CREDENTIALS | {"AWS_SECRET_ACCESS_KEY": "wrong"}
        self.assertIn("SignatureDoesNotMatch", self.quorate(f"backup s3 {url}", code=1, **wrong))
        self.assertIn("NoSuchBucket", self.quorate(f"backup s3 {url.replace('backups', 'missing')}", code=1, **CREDENTIALS))
        # The secret key is sealed again for a new CA.
        before = self.back_up("s3")
        self.quorate("cluster ca rotate")
        saved = self.saved_after("s3", before["revision"])
        until("the worker has a certificate of the new CA", lambda: self.get("cluster/status")["ca"]["earlier"] == 0)
        self.assertNotIn(SECRET, self.quorate("cluster settings") + self.cluster.dev_log())
        self.assertEqual(self.inspect(before["file"], **CREDENTIALS)["revision"], before["revision"])
        epoch = self.get("agents/web")["epoch"]

        self.destroy_managers()
        original = self.s3.objects("prod/eu")
        self.assertIn("SignatureDoesNotMatch", self.restore(url, code=1, **wrong))
        said = self.restore("s3://backups/prod/eu", AWS_ENDPOINT_URL=f"https://localhost:{TLS_PORT}", **CREDENTIALS)
        self.assertIn(f"revision {saved['revision']}\n", said)
        self.wait_for_process("web", epoch)
        self.quorate("agent checkpoint get shop --out restored")
        self.assertTrue((self.cluster.home / "restored").read_bytes() == checkpoint)

        # It might be a trial, so it leaves the bucket alone until an admin says otherwise.
        self.assertIn("backups are suspended", self.quorate("backup now", code=1))
        self.assert_failure_is_shown("s3", "--unset restore.suspended")
        self.assertEqual(self.s3.objects("prod/eu"), original)
        self.quorate("cluster settings --unset restore.suspended")
        self.assertIn(self.get("cluster/status")["cluster_id"], self.saved_after("s3", saved["revision"])["file"])
        self.quorate("backup s3 --remove")
        until("S3 is no longer used", lambda: not self.destination("s3"))


class Faults(S3Test):
    relay: Relay

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.relay = Relay()
        cls.addClassCleanup(cls.relay.close)

    def setUp(self) -> None:
        self.relay.set("")
        if not self.get("agents")["items"]:
            self.store_checkpoint("shop", CHECKPOINT_BYTES)
            self.quorate(f"cluster settings backups.recipients={RECIPIENT} backups.keep=1")
        self.url = f"http://127.0.0.1:{RELAY_PORT}/backups/{self._testMethodName}"
        self.quorate(f"backup s3 {self.url}", **CREDENTIALS)
        self.first = self.destination("s3")["last_success"]

    def assert_only_backup_is(self, saved: dict) -> None:
        self.assertEqual(self.s3.objects(self._testMethodName), {saved["file"].partition("/backups/")[2]})

    def test_an_outage_during_an_upload_is_shown_and_retried(self) -> None:
        self.relay.set("outage")
        error = self.quorate("backup now", code=1)
        self.assertIn("cannot reach S3 to upload a part", error)
        self.assertNotIn("X-Amz", error)
        self.assert_failure_is_shown("s3", "cannot reach S3")
        self.assertIsNone(self.destination("directory")["problem"])
        self.assertIn("cannot reach S3", self.quorate(f"backup s3 {self.url}", code=1, **CREDENTIALS))
        self.assert_only_backup_is(self.first)
        self.assertEqual(len(self.s3.uploads()), 1)
        self.relay.set("")
        self.assert_only_backup_is(self.saved_after("s3", self.first["revision"]))
        self.assertEqual(self.s3.uploads(), set())

    def test_the_next_leader_aborts_an_interrupted_upload(self) -> None:
        self.relay.set("stall")
        self.cluster.client.api("POST", "cluster/backups")
        self.assertTrue(self.relay.struck.wait(PATIENCE))
        self.assertEqual(len(self.s3.uploads()), 1)
        self.assert_only_backup_is(self.first)
        # A running backup does not block one that is made by hand.
        leader = self.cluster.leader()
        at_leader = self.cluster.env_with(self.cluster.token("admin")) | {"QUORATE_ENDPOINT": self.cluster.endpoints[leader - 1]}
        self.quorate(f"cluster snapshot save manual --recipient {RECIPIENT}", **at_leader)
        self.cluster.kill(f"manager-{leader}")
        self.addCleanup(self.cluster.start, f"manager-{leader}")
        saved = self.saved_after("s3", self.first["revision"])
        self.assert_only_backup_is(saved)
        self.assertEqual(self.s3.uploads(), set())
        self.assertEqual(self.inspect(self.url, **CREDENTIALS)["revision"], saved["revision"])

    def test_an_object_that_reads_back_differently_is_no_success(self) -> None:
        self.relay.set("corrupt")
        self.assertIn("differs", self.quorate("backup now", code=1))
        self.assert_only_backup_is(self.first)

    def test_a_wrong_secret_key_is_shown(self) -> None:
        self.quorate("cluster settings backups.s3.secret_key=wrong")
        self.assertIn("check the access key", self.quorate("backup now", code=1))
        self.assert_failure_is_shown("s3", "SignatureDoesNotMatch")
        self.assert_only_backup_is(self.first)


class Refusals(S3Test):
    def setUp(self) -> None:
        self.proxy = Proxy()
        self.addCleanup(self.proxy.close)
        self.url = f"{self.proxy.url}/backups/{self._testMethodName}"
        self.quorate(f"cluster settings backups.recipients={RECIPIENT} backups.keep=1")
        self.quorate(f"backup s3 {self.url}", **CREDENTIALS)

    def test_a_bucket_with_object_lock_takes_backups_and_is_pruned(self) -> None:
        versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        lock = (
            b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
            b"<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
        )
        for query, body in (("", b""), ("versioning=", versioning), ("object-lock=", lock)):
            self.assertEqual(self.s3.request("PUT", "/locked", query, body), (200, ""))
        # Unlike AWS, SeaweedFS does not require the checksum.
        self.proxy.refusal = lambda it: (400, "InvalidRequest") if it.command == "PUT" and not it.headers["Content-MD5"] else None
        url = f"{self.proxy.url}/locked/prod"
        self.quorate(f"backup s3 {url}", **CREDENTIALS)
        first = self.destination("s3")["last_success"]["file"].rpartition("/")[2]
        last = self.back_up("s3")
        self.assertIsNone(self.destination("s3")["problem"])
        self.assertEqual(self.inspect(url, **CREDENTIALS)["revision"], last["revision"])
        self.assertNotIn(first, self.s3.request("GET", "/locked", "list-type=2")[1])
        self.assertIn(first, self.s3.request("GET", "/locked", "versions=")[1])

    def test_a_bucket_that_fails_does_not_replace_one_that_works(self) -> None:
        read_only = CREDENTIALS | {"AWS_ACCESS_KEY_ID": "reader"}
        self.assertRegex(self.quorate(f"backup s3 {self.url}", code=1, **read_only), "no setting was changed.*AccessDenied")
        for method in ("PUT", "GET"):
            self.proxy.refusal = lambda it, method=method: (400, "No") if it.command == method and "/new/" in it.path else None
            error = self.quorate(f"backup s3 {self.proxy.url}/backups/new", code=1, **CREDENTIALS)
            self.assertIn("400 No (refused by the test)", error)
        self.assertIn("NoSuchBucket", self.run_quorate(f"cluster settings backups.s3.url={self.missing_bucket()}").stderr)
        self.assertIn(self.url, self.back_up("s3")["file"])
        self.assertEqual((self.s3.objects("new"), self.s3.uploads()), (set(), set()))

    def missing_bucket(self) -> str:
        """SeaweedFS would create it on the first write."""
        self.proxy.refusal = lambda it: (404, "NoSuchBucket") if it.path.startswith("/missing") else None
        return f"{self.proxy.url}/missing"

    def test_a_backup_that_cannot_be_deleted_does_not_keep_the_others(self) -> None:
        self.proxy.refusal = lambda it: (403, "AccessDenied") if it.command == "DELETE" else None
        held, _ = (self.back_up("s3")["file"].partition("/backups/")[2] for _ in range(2))
        self.proxy.refusal = lambda it: (403, "AccessDenied") if it.command == "DELETE" and held in it.path else None
        last = self.back_up("s3")["file"].partition("/backups/")[2]
        self.assertEqual(self.s3.objects(self._testMethodName), {held, last})
        self.assertIn("cannot be deleted", self.destination("s3")["problem"])

    def test_temporary_errors_do_not_fail_a_backup(self) -> None:
        errors = {"PUT": [(400, "RequestTimeout"), (503, "SlowDown")], "POST": [(200, "InternalError"), (404, "NoSuchUpload")]}

        def refusal(request: Proxied) -> tuple[int, str] | None:
            if "uploadId" not in request.path or not errors.get(request.command):
                return None
            # The request takes effect all the same.
            request.forward()
            return errors[request.command].pop(0)

        self.proxy.refusal = refusal
        self.back_up("s3")
        self.assertEqual((errors, self.destination("s3")["last_failure"]), ({"PUT": [], "POST": []}, None))
