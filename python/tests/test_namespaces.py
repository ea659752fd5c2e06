"""The prefix rule, and namespaces with scoped tokens against a real cluster."""

import json
import unittest

from cluster import PATIENCE, Cluster

import quorate
from quorate import Client, Outgoing
from quorate._namespace import Prefix

STAGING = Prefix("staging")


class Rule(unittest.TestCase):
    def test_it_is_idempotent_and_spares_ids_and_the_cluster(self) -> None:
        for rule, short, full in [
            (Prefix.name, "web", "staging-web"),
            (Prefix.name, "staging.key", "staging.key"),
            (Prefix.name, "staging2-web", "staging-staging2-web"),
            (Prefix.name_or_id, "a-service", "staging-a-service"),
            (Prefix.name_or_id, "a-4k2c5ysdxnqhe", "a-4k2c5ysdxnqhe"),
            (Prefix.topic, ">", "staging.>"),
            (Prefix.topic, "cluster.agent.>", "cluster.agent.>"),
            (Prefix.address, "web/2", "staging-web/2"),
            (Prefix.address, "staging/2", "staging/2"),
            (Prefix.address, "chat@topic:x/y", "staging-chat@topic:x/y"),
            (Prefix.address, "topic:orders.>", "topic:staging.orders.>"),
            (Prefix.address, "inbox:ops", "inbox:staging-ops"),
            (Prefix.address, "reply:7", "reply:7"),
            (Prefix.address, "all", "all"),
        ]:
            self.assertEqual([rule(STAGING, short), rule(STAGING, full), rule(Prefix(), short)], [full, full, short])
        self.assertRaisesRegex(ValueError, "not a namespace name", Prefix, "a-b")

    def test_a_spec_is_copied_with_its_references(self) -> None:
        spec = {
            "name": "web",
            "secrets": [{"name": "db"}],
            "allow": {"call": ["/billing-*"], "send": ["topic:x"]},
            "container": {"aliases": ["web"], "mounts": [{"kind": "named", "source": "x"}, {"kind": "host", "source": "/x"}]},
        }
        before = json.dumps(spec)
        expected = {
            "name": "staging-web",
            "secrets": [{"name": "staging-db"}],
            "allow": {"call": ["billing-*"], "send": ["topic:staging.x"]},
            "container": {
                "aliases": ["web"],
                "mounts": [{"kind": "named", "source": "staging-x"}, {"kind": "host", "source": "/x"}],
            },
            "env": {"QUORATE_INPUT_PREFIX": "staging-"},
        }
        self.assertEqual(STAGING.spec(spec), expected)
        self.assertEqual(json.dumps(spec), before)

    def test_every_spec_tells_the_runner_its_prefix(self) -> None:
        self.assertEqual(STAGING.spec({"name": "web"})["env"], {"QUORATE_INPUT_PREFIX": "staging-"})
        self.assertEqual(Prefix().spec({"name": "web"}), {"name": "web"})

    def test_a_readdressed_message_keeps_its_id_and_payload(self) -> None:
        message = Outgoing('web@"x"', {"to": "web"})
        changed = json.loads(message._addressed(STAGING.address).json)
        self.assertEqual(changed, {**json.loads(message.json), "to": 'staging-web@"x"'})


class WithCluster(unittest.TestCase):
    def test_two_namespaces_use_the_same_names(self) -> None:
        cluster = Cluster("--no-adopt")
        self.addCleanup(cluster.close)
        admin, clients = cluster.client, {}
        for name in ("staging", "prod"):
            admin.put_namespace(name, {"quota": {"agents": 1}})
            token = admin.create_token(f"{name}-ci", "operator", namespaces=[name])["token"]
            client = clients[name] = Client(directory=cluster.directory, token=token, namespace=name, patience=PATIENCE)
            self.addCleanup(client.close)
            client.put_secret("db", name)
            spec = {"name": "web", "command": "sleep", "args": ["1000"], "secrets": [{"name": "db", "env": "DB"}]}
            self.assertEqual(client.deploy(spec)["name"], f"{name}-web")
            inbox = client.inbox("ops", subscribe=["news.>"])
            client.send("topic:news.today", name)
            inbox.batch([Outgoing("inbox:ops", name)])
            self.assertEqual([one.payload for one in inbox.receive(10, 10)], [name, name])
        staging = clients["staging"]
        self.assertRaisesRegex(quorate.QuorateError, "quota", staging.deploy, {"name": "more", "command": "true"})
        self.assertEqual(admin.namespace("prod")["usage"]["agents"], 1)
        self.assertEqual([one["name"] for one in admin.namespaces()], ["prod", "staging"])
        with Client(directory=cluster.directory, namespace="prod") as narrowed:
            self.assertEqual([one["name"] for one in narrowed.agents()], ["prod-web"])
            self.assertRaisesRegex(ValueError, "not limited", narrowed.emergency_stop, "a test", all=True)
            self.assertRaisesRegex(ValueError, "not limited", narrowed.purge_dead_letters, all=True)
            self.assertRaisesRegex(ValueError, "not limited", narrowed.send, "all")
            self.assertRaisesRegex(ValueError, "not limited", narrowed.resume_emergency_stop, "any")
            self.assertEqual(narrowed.agent(admin.agent("prod-web")["id"])["name"], "prod-web")
            self.assertRaisesRegex(ValueError, "not in namespace prod", narrowed.remove, staging.agent("web")["id"])
            admin.api("DELETE", "hub/inboxes/staging-ops")
            number = staging.dead_letters()[0]["number"]
            self.assertRaisesRegex(ValueError, "not in namespace prod", narrowed.purge_dead_letters, number)
            self.assertEqual(staging.purge_dead_letters(number, 12345), 1)
        (project := cluster.home / "project").mkdir()
        (project / "run.sh").write_text("exec sleep 1000\n")
        deployed = staging.deploy(project, options=["--name", "web", "--reset"], program=cluster.program)
        self.assertEqual([one["name"] for one in deployed["agents"]], ["staging-web"])
        admin.revoke_token("staging-ci")
        admin.delete_namespace("staging")
        self.assertRaises(quorate.NotFound, admin.namespace, "staging")
