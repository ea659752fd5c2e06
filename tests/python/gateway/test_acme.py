"""Certificates from a real ACME server, and custom host names."""

import json
import signal
import socket
import sys
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

from harness import PATIENCE, until
from harness.pebble import Pebble, Relay

from quorate import QuorateError

from .gateway_case import HERE, MANAGERS
from .https_case import ADDRESSES, DOMAIN, HttpsTest

# No manager listens here.
ELSEWHERE = "127.0.0.14"


class AcmeTest(HttpsTest):
    reuses_validations = False

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.pebble = Pebble(cls.cluster.home, cls.spare_port, cls.http_port, ADDRESSES[1], cls.reuses_validations)
        cls.addClassCleanup(cls.pebble.close)
        cls.pebble.start()
        cls.root = cls.pebble.root
        cls.cluster.cli("gateway", "allow-host", "*.shop.test")
        settings = [f"acme.directory={cls.acme_directory()}", "acme.email=admin@agents.test"]
        cls.cluster.cli("cluster", "settings", *settings, "--from-file", f"acme.ca={cls.pebble.ca}")

    @classmethod
    def acme_directory(cls) -> str:
        return cls.pebble.directory

    def certificates(self) -> dict[str, Any]:
        return {one["host"]: one for one in self.cluster.client.api("GET", "gateway/certificates")["items"]}

    def served(self, host: str, managers: tuple[int, ...] = MANAGERS) -> str:
        """Waits until the managers present the same valid certificate, and returns its serial number."""

        def common() -> str | None:
            serials = {self.serial(host, manager) for manager in managers}
            return serials.pop() if len(serials) == 1 else None

        return until(f"{host} has a certificate", common)

    def deploy_project(self, name: str, *flags: str) -> Any:
        return self.attempt("deploy", str(HERE / "agents"), "--name", name, "--public", *flags, "--", sys.executable, "echo.py")


class Certificates(AcmeTest):
    def test_every_manager_answers_challenges_and_serves_all_certificates(self):
        hosts = [f"m{manager}.shop.test" for manager in MANAGERS]
        for manager, host in zip(MANAGERS, hosts, strict=True):
            self.pebble.point(host, ADDRESSES[manager])
        self.deploy_echo("web", *hosts)
        for host in [*hosts, f"web.{DOMAIN}"]:
            self.served(host)
            for manager in MANAGERS:
                seen = json.loads(self.curl(host, "/cart", manager=manager))
                self.assertEqual((seen["path"], seen["headers"]["host"]), ("/cart", f"{host}:{self.port}"))
        self.served(DOMAIN)
        self.assertEqual(json.loads(self.curl(DOMAIN, "/web/cart"))["path"], "/cart")
        self.assertRegex(self.cluster.cli("gateway", "certificates"), r"m2\.shop\.test +web +valid +in \w+ +in \w+")
        self.assertNotIn("acme-", self.cluster.cli("secret", "ls"))

    def test_deploy_prints_urls_that_work(self):
        done = self.deploy_project("store", "--host", "www.shop.test")
        self.assertEqual((done.returncode, done.stderr.count("warning")), (0, 0), done.stderr)
        urls = f"https://www.shop.test:{self.port}/ or https://{DOMAIN}:{self.port}/store/ or https://store.{DOMAIN}:{self.port}/"
        self.assertIn(f"url: {urls}\n", done.stdout)
        for host, path in (("www.shop.test", "/"), (DOMAIN, "/store/"), (f"store.{DOMAIN}", "/")):
            self.assertEqual(json.loads(self.curl(host, path, manager=self.cluster.leader()))["path"], "/")

    def test_deploy_says_that_a_certificate_is_pending_or_has_failed(self):
        self.pebble.point("lost.shop.test", ELSEWHERE)
        with self.pebble.paused():
            done = self.deploy_project("lost", "--host", "lost.shop.test", "--no-wait")
        self.assertIn("the certificate of lost.shop.test is pending", done.stderr)
        until("the order has failed", lambda: self.certificates()["lost.shop.test"]["state"] == "failed")
        done = self.deploy_project("lost", "--host", "lost.shop.test")
        self.assertRegex(done.stderr, "lost.shop.test has no certificate: .*`connection`.*DNS records must lead to the managers")
        self.assertFalse(self.checks("https")[0]["healthy"])
        self.deploy_echo("lost")
        until("the failure is forgotten", lambda: "certificate_failed" not in self.attention())
        self.assertTrue(all(check["healthy"] for check in self.checks("https")))

    def attention(self) -> dict[str, int]:
        return self.cluster.client.api("GET", "cluster/summary")["attention"]["problems"]

    def test_a_failed_renewal_keeps_the_certificate_and_is_reported(self):
        host, failing = "old.shop.test", 'quorate_gateway_certificates{state="renewal_failed"}'
        self.deploy_echo("old", host)
        first = self.served(host)
        self.pebble.point(host, ELSEWHERE)
        done = self.attempt("gateway", "renew", host)
        self.assertEqual(done.returncode, 1)
        self.assertIn("was not renewed", done.stderr)
        self.assertEqual((self.served(host), self.certificates()[host]["state"]), (first, "renewal_failed"))
        self.assertTrue(any(check.get("warning") and host in check["detail"] for check in self.checks("https")))
        self.assertEqual(self.attention()["certificate_renewal_failed"], 1)
        until("every manager counts it", lambda: all(self.metric(failing, manager) == 1 for manager in MANAGERS))

        self.pebble.point(host, ADDRESSES[2])
        self.assertIn("has a new certificate", self.cluster.cli("gateway", "renew", host))
        until("the new one is served", lambda: self.served(host) != first)
        until("the metric is back", lambda: self.metric(failing) == 0)

    def test_an_order_survives_a_late_follower_and_the_death_of_the_leader(self):
        host, leader = "crash.shop.test", self.cluster.leader()
        late, other = (manager for manager in MANAGERS if manager != leader)
        self.deploy_echo("crash")
        self.served(f"crash.{DOMAIN}")
        self.pebble.point(host, ELSEWHERE)
        # This socket takes the validation and never answers, so the order stays in progress.
        with socket.create_server((ELSEWHERE, self.http_port)) as trap:
            trap.settimeout(PATIENCE)
            with self.pebble.paused():
                self.deploy_echo("crash", host, wait=False)
                self.cluster.signal(f"manager-{late}", signal.SIGSTOP)
                self.addCleanup(self.cluster.signal, f"manager-{late}", signal.SIGCONT)
            with trap.accept()[0] as validation, closing(HTTPConnection(ADDRESSES[late], self.http_port)) as early:
                path = validation.recv(4096).split()[1].decode()
                early.request("GET", path, headers={"Host": host})
                self.cluster.signal(f"manager-{late}", signal.SIGCONT)
                self.assertRegex(early.getresponse().read().decode(), rf"^{path.rpartition('/')[2]}\.[\w-]{{43}}$")
                self.assertEqual(self.plain(f"crash.{DOMAIN}", path, other).status, 404)

                self.pebble.point(host, ADDRESSES[other])
                self.cluster.kill(f"manager-{leader}")
                self.addCleanup(self.restart, leader)
                serial = self.served(host, (late, other))
        self.restart(leader)
        self.assertEqual(self.served(host), serial)
        self.assertEqual(self.plain(host, path, other).status, 404)
        self.assertEqual(self.pebble.log.read_text().count("accounts in memory"), 1)

    def test_an_undeclared_host_gets_no_order(self):
        for host in ("stranger.shop.test", f"stranger.{DOMAIN}"):
            self.assertIsNone(self.serial(host))
            self.assertIn("does not serve", self.attempt("gateway", "renew", host).stderr)
        self.assertEqual(self.plain("stranger.shop.test", "/").status, 421)
        self.deploy_echo("later")
        self.served(f"later.{DOMAIN}")
        self.assertNotIn("stranger", self.pebble.log.read_text() + "".join(self.certificates()))

    def test_a_host_needs_the_policy_and_belongs_to_one_agent(self):
        with self.assertRaisesRegex(QuorateError, "quorate gateway allow-host blog.test"):
            self.deploy_echo("blog", "blog.test")
        with self.assertRaisesRegex(QuorateError, "is not a host name"):
            self.deploy_echo("blog", "https://blog.test")
        self.cluster.cli("gateway", "allow-host", "blog.test")
        self.deploy_echo("blog", "blog.test")
        with self.assertRaisesRegex(QuorateError, "belongs to agent `blog`"):
            self.deploy_echo("thief", "blog.test")
        serial = self.served("blog.test")
        redirect = self.plain("blog.test", "/post?id=1")
        self.assertEqual((redirect.status, redirect.headers["Location"]), (308, f"https://blog.test:{self.port}/post?id=1"))

        self.cluster.cli("gateway", "disallow-host", "blog.test")
        until("the host is not served", lambda: self.plain("blog.test", "/").status == 421)
        self.assertEqual(json.loads(self.curl("blog.test", "/blog/"))["status"], 421)
        self.assertIn("not allowed to use the host", self.cluster.cli("gateway", "ls"))
        self.assertNotIn("blog.test", self.certificates())
        self.cluster.cli("gateway", "allow-host", "blog.test")
        self.assertEqual((self.certificates()["blog.test"]["state"], self.served("blog.test")), ("valid", serial))

    def test_a_host_that_left_its_spec_does_not_offer_other_agents(self):
        self.deploy_echo("former", "former.shop.test")
        self.served("former.shop.test")
        self.deploy_echo("former")
        until("it is refused", lambda: json.loads(self.curl("former.shop.test", "/former/")).get("status") == 421)

    def test_a_custom_host_cannot_take_the_name_of_another_agent(self):
        host = f"mail.{DOMAIN}"
        self.cluster.cli("gateway", "allow-host", host)
        self.deploy_echo("mail", env={"VERSION": "mail"})
        self.deploy_echo("squatter", host, env={"VERSION": "squatter"})
        self.served(host)
        self.assertEqual(json.loads(self.curl(host, manager=self.cluster.leader()))["version"], "mail")
        mail, squatter = (self.cluster.client.api("GET", f"gateway/agents/{name}") for name in ("mail", "squatter"))
        self.assertEqual((mail["host_url"], squatter["custom_urls"]), (f"https://{host}:{self.port}/", []))
        self.assertIn("leads to agent `mail`", squatter["problem"])
        self.assertEqual(self.certificates()[host]["agent"], "mail")

    def test_certificates_outlive_a_rotation_of_the_ca_and_a_restart(self):
        serial = self.served(DOMAIN)
        self.cluster.cli("cluster", "ca", "rotate")
        until("the old CA is gone", lambda: self.cluster.client.api("GET", "cluster/ca")["ca"]["earlier"] == 0)
        self.cluster.kill("manager-3")
        self.restart(3)
        self.assertEqual(self.served(DOMAIN), serial)


class Faults(AcmeTest):
    """As Let's Encrypt does, this server remembers that a host was validated."""

    reuses_validations = True

    @classmethod
    def acme_directory(cls) -> str:
        cls.relay = Relay(cls.pebble)
        cls.addClassCleanup(cls.relay.close)
        return cls.relay.directory

    def setUp(self):
        self.served(DOMAIN)
        self.relay.seen.clear()
        self.addCleanup(setattr, self.relay, "refusal", None)

    def test_a_renewal_reuses_the_validation_and_survives_lost_responses(self):
        first = self.served(DOMAIN)
        self.relay.to_lose = {"finalize-order", "certZ"}
        self.assertIn("has a new certificate", self.cluster.cli("gateway", "renew", DOMAIN))
        until("the new one is served", lambda: self.served(DOMAIN) != first)
        counts = [self.relay.seen.count(kind) for kind in ("order-plz", "chalZ", "finalize-order", "certZ")]
        self.assertEqual(counts, [1, 0, 1, 2])

    def test_a_refused_order_keeps_the_account(self):
        self.relay.refusal = "unauthorized"
        self.assertIn("refused by the test", self.attempt("gateway", "renew", DOMAIN).stderr)
        self.assertNotIn("sign-me-up", self.relay.seen)

    def test_a_rate_limit_holds_new_names_below_the_domain(self):
        self.relay.refusal = "rateLimited"
        self.deploy_echo("first")
        until("the order has failed", lambda: self.certificates()[f"first.{DOMAIN}"]["state"] == "failed")
        self.relay.refusal = None
        self.deploy_echo("second", "second.shop.test")
        self.served("second.shop.test")
        self.assertEqual((self.relay.seen.count("order-plz"), self.certificates()[f"second.{DOMAIN}"]["state"]), (2, "pending"))
        self.cluster.cli("gateway", "renew", f"first.{DOMAIN}")
        self.served(f"second.{DOMAIN}")

    def deploy_limited(self, name: str, *limit: Any) -> None:
        self.relay.limits.append(limit)
        self.deploy_echo(name)
        self.addCleanup(self.cluster.cli, "agent", "rm", name, "--yes", "--wait")
        until("the order was refused", lambda: self.certificates()[f"{name}.{DOMAIN}"]["state"] != "pending")

    def test_a_short_retry_after_is_followed(self):
        self.deploy_limited("busy", 503, "Service busy; retry later.", 3)
        self.deploy_limited("eager", 429, "too many new orders (300) from this account in the last 3h0m0s", 12)
        self.served(f"busy.{DOMAIN}")
        self.served(f"eager.{DOMAIN}")

    def test_a_busy_server_or_a_limit_for_one_host_holds_no_other_host(self):
        self.deploy_limited("unlucky", 503, "Service busy; retry later.", 3600)
        self.deploy_limited("repeated", 429, "too many certificates (5) already issued for this exact set of identifiers", 3600)
        self.deploy_echo("other")
        self.served(f"other.{DOMAIN}")
        self.assertEqual(self.relay.seen.count("order-plz"), 3)

    def test_settings_that_the_leader_lacks_are_reported(self):
        follower = next(manager for manager in MANAGERS if manager != self.cluster.leader())
        file = self.cluster.directory / f"manager-{follower}/manager.toml"

        def restart_with(text: str) -> None:
            file.write_text(text)
            self.cluster.kill(f"manager-{follower}")
            self.restart(follower)

        self.addCleanup(restart_with, file.read_text())
        restart_with(file.read_text().replace("[gateway]\n", '[gateway]\nurl = "https://own.test"\n'))
        done = self.attempt("gateway", "renew", "own.test", manager=follower)
        self.assertEqual(done.returncode, 1, done.stdout)
        self.assertIn("the leader did not order", done.stderr)
        problem = f"manager {follower} cannot get or renew its certificates while manager {self.cluster.leader()} leads"
        until("health has it", lambda: any(problem in one["detail"] and not one["healthy"] for one in self.checks("gateway")))


class Renewal(AcmeTest):
    def test_a_short_certificate_is_renewed_by_itself_after_the_server_lost_the_account(self):
        self.served(DOMAIN)
        self.pebble.start(lifetime=12)
        self.cluster.cli("gateway", "renew", DOMAIN)
        first = self.served(DOMAIN)
        until("it is renewed", lambda: self.served(DOMAIN) != first)

    def test_invalid_settings_are_rejected_and_an_untrusted_server_is_reported(self):
        for setting in ("acme.directory=http://127.0.0.1/dir", "acme.email=nobody", "acme.ca=/etc/ca.pem"):
            done = self.attempt("cluster", "settings", setting)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(setting.partition("=")[0], done.stderr)
        self.cluster.cli("cluster", "settings", "--from-file", f"acme.ca={self.cluster.ca}")
        until("the order fails", lambda: "`acme.ca`" in self.attempt("gateway", "renew", DOMAIN).stderr)
        self.cluster.cli("cluster", "settings", "--from-file", f"acme.ca={self.pebble.ca}")
        until("the order is repeated", lambda: self.certificates()[DOMAIN]["state"] == "valid")
