"""Pages below `/NAME/`, which share one origin: a domain moves them to their own hosts, and without one they keep their forms."""

from .browser_case import NAVIGATION, BrowserTest, basic, post_form, report_of

WITHOUT_DOMAIN = 2


class Origins(BrowserTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.configure(WITHOUT_DOMAIN)
        cls.plain = cls.urls[WITHOUT_DOMAIN - 1]
        cls.deploy_pages("store", auth="none")
        cls.deploy_pages("api", auth="none")
        cls.deploy_pages("office")

    def test_with_a_domain_a_page_moves_to_the_host_of_its_agent(self):
        page = self.new_page()
        for path, moved in (("/store", "/"), ("/store?a=1", "/?a=1"), ("/store/a%2Fb//c?d=1", "/a%2Fb//c?d=1")):
            page.goto(self.urls[0] + path)
            self.assertEqual((page.url, report_of(page)["path"]), (self.origin("store") + moved, moved))
        self.assertEqual(post_form(page, f"{self.urls[0]}/api/login"), 200)
        self.assertEqual((page.url, report_of(page)["body"]), (f"{self.origin('api')}/login", "password=secret"))

    def test_frames_and_passwords_move_too_whether_or_not_the_agent_exists(self):
        for agent in ("store", "office", "missing"):
            for headers in ({}, basic(self.token), *({"Sec-Fetch-Dest": kind} for kind in ("iframe", "embed", "object"))):
                reply = self.visit(f"{self.urls[0]}/{agent}/a", headers=headers)
                self.assertEqual((reply.status, reply.headers["Location"]), (307, f"{self.origin(agent)}/a"))
        # Without TLS, browsers send `Sec-Fetch-Dest` only to `localhost`.
        headers = {name: value for name, value in NAVIGATION.items() if not name.startswith("Sec-")}
        self.assertEqual(self.call("/store/", headers=headers, token=None).status, 307)

    def test_with_a_domain_an_api_call_stays_below_the_prefix(self):
        for path, options in (
            ("/store/a", {"token": None}),
            # Java's default client.
            ("/store/a", {"token": None, "headers": {"Accept": "text/html, image/gif, image/jpeg, */*; q=0.2"}}),
            ("/store/a", {"token": None, "method": "POST", "headers": {"Accept": "text/html"}}),
            ("/store/a", {"token": None, "headers": {"Accept": "text/html", "Sec-Fetch-Dest": "empty"}}),
            ("/office/a", {"headers": basic(self.token)}),
            ("/office/a", {"headers": NAVIGATION}),
        ):
            with self.subTest(path, options=options):
                self.assertEqual(self.call(path, **options).status, 200)

    def test_without_a_domain_a_form_and_a_script_reach_the_agent_of_their_page(self):
        page = self.new_page()
        for start in (f"{self.plain}/store/", self.plain.replace("//", f"//me:{self.token}@") + "/office/"):
            page.goto(start)
            agent = report_of(page)["agent"]
            page.goto(f"{self.plain}/{agent}/")
            scripted = page.evaluate(
                "async () => (await fetch('/api/login', { method: 'POST', body: 'password=secret' })).json()"
            )
            self.assertEqual(post_form(page, "/api/login"), 200)
            for report in (scripted, report_of(page)):
                self.assertEqual((report["agent"], report["path"], report["body"]), (agent, "/api/login", "password=secret"))
            self.assertEqual(page.context.cookies(), [])

    def test_without_a_domain_a_link_leads_to_another_agent(self):
        page = self.new_page()
        page.goto(f"{self.plain}/store/")
        page.evaluate("document.body.innerHTML = '<a href=\"/api/docs\">Docs</a>'")
        page.get_by_role("link").click()
        report = report_of(page)
        self.assertEqual(
            (report["agent"], report["path"], report["headers"]["referer"]), ("api", "/docs", f"{self.plain}/store/")
        )

    def test_no_agent_can_serve_a_service_worker_for_the_whole_origin(self):
        # The scope of a worker is the folder of its script, so that of `/NAME` would include all agents and the callback.
        for protocol in ("http", "a2a", "mcp", "keys"):
            name = f"worker-{protocol}"
            self.deploy_echo(name, keyed=protocol == "keys", expose={"protocol": protocol, "auth": "none"})
            with self.subTest(protocol):
                reply = self.call(f"/{name}", headers={"Service-Worker": "script"}, token=None, manager=WITHOUT_DOMAIN)
                self.assertGreaterEqual(reply.status, 300)
        reply = self.call("/worker-http/worker.js", headers={"Service-Worker": "script"}, token=None, manager=WITHOUT_DOMAIN)
        self.assertEqual(reply.status, 200)
