"""Access control: what is missing is named, and so is that there is none."""

import datetime
import json

import jwt
from agent import ROOT
from browser import ACLS, SECTIONS, Tests
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from playwright.sync_api import expect

KINDS = ["tokens", "policies", "roles", "auth-methods", "binding-rules"]


class Off(Tests):
    def test_there_is_nothing_to_log_in_to(self) -> None:
        for kind in KINDS:
            self.go(f"acls/{kind}")
            expect(self.view.get_by_text("Access control is off")).to_be_visible()
            expect(self.page.get_by_role("button", name="Log in")).to_have_count(0)
            expect(self.page.get_by_role("link", name="Access control is off")).to_be_visible()


class On(Tests):
    """Nothing is allowed without a token."""

    flags = (ACLS,)
    token = ROOT

    def secret(self, rules: str) -> str:
        """A token with these rules only."""
        name = f"test-{abs(hash(rules))}"
        self.agent.call("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules})
        made = self.agent.call("PUT", "/v1/acl/token", {"Description": name, "Policies": [{"Name": name}]})
        return str(made["SecretID"])

    def test_a_missing_permission_is_named(self) -> None:
        self.agent.register("web")
        self.agent.call("PUT", "/v1/kv/app/config", "x")
        self.agent.call("PUT", "/v1/session/create", {"Name": "one"})
        self.agent.call("POST", "/v1/query", {"Name": "one", "Service": {"Service": "web"}})
        self.agent.call("PUT", "/v1/event/fire/one", "x")
        expected = {
            "services": "service:read and node:read",
            "services/web": "node:read and service:read on web",
            "services/web/changes": "service:read on web",
            "nodes": "node:read",
            "nodes/here": "node:read on here",
            "kv": "key:read",
            "kv/app/": "key:read on app/",
            "kv/app/config": "key:read on app/config",
            "sessions": "session:read",
            "queries": "query:read",
            "events": "event:read",
            "servers": "operator:read",
            "logs": "agent:read on here",
            "acls/tokens": "acl:read",
        }
        logged_in = "Your token does not have this permission"
        for secret, reason in [("", "You are not logged in"), (self.secret('service "x" { policy = "read" }'), logged_in)]:
            if secret:
                self.log_in(secret)
                self.reported("You are logged in.")
            for place, permission in expected.items():
                with self.subTest(place, reason=reason):
                    self.go(place)
                    expect(self.view.get_by_role("heading", name=f"This requires {permission}", exact=True)).to_be_visible()
                    expect(self.view.get_by_text(reason)).to_be_visible()
                    self.assert_accessible()

    def test_who_may_see_a_part_is_told_so(self) -> None:
        self.agent.register("web")
        self.agent.register("db")
        self.go("services")
        self.log_in(self.secret('service "web" { policy = "read" } node_prefix "" { policy = "read" }'))
        expect(self.link("web")).to_be_visible()
        expect(self.link("db")).to_have_count(0)
        expect(self.view.get_by_text("Some entries are left out: your token lacks service:read")).to_be_visible()
        self.link("web").click()
        self.button("Details of web-1").click()
        self.button("Deregister…").click()
        self.confirm("Deregister")
        self.reported("Not allowed: this requires service:write on web")

    def test_hidden_entries_are_blamed_on_the_right_permission(self) -> None:
        self.agent.register("invoice")
        self.agent.register("Invoice", 2)
        self.agent.call("PUT", "/v1/kv-retention/hidden/")
        self.agent.call("PUT", "/v1/kv/hidden/key", "x")
        self.go("services/invoice")
        self.log_in(self.secret('service "invoice" { policy = "read" } node_prefix "" { policy = "read" }'))
        expect(self.view).to_contain_text("your token lacks service:read or node:read")
        self.go("nodes/here")
        expect(self.view).to_contain_text("your token lacks service:read for them")
        self.go("history?prefix=hidden/")
        expect(self.view).to_contain_text("This requires key:read on hidden/")

    def test_a_token_that_ends_is_noticed_at_once(self) -> None:
        made = self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "builtin/global-read-only"}]})
        self.go("services")
        self.log_in(made["SecretID"])
        expect(self.link("consul")).to_be_visible()
        self.agent.call("DELETE", f"/v1/acl/token/{made['AccessorID']}")
        expect(self.view.get_by_text("Your token has ended")).to_be_visible()

    def test_a_missing_token_is_not_mistaken_for_the_own_one(self) -> None:
        own, other = (self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "global-management"}]}) for _ in range(2))
        self.go(f"acls/tokens/{other['AccessorID']}")
        self.log_in(own["SecretID"])
        self.page.get_by_label("Description").fill("a draft")
        self.agent.call("DELETE", f"/v1/acl/token/{other['AccessorID']}")
        expect(self.view).to_contain_text("Somebody else has deleted this")
        self.button("Discard my changes").click()
        self.page.reload()
        expect(self.view).to_contain_text("This token does not exist")
        self.agent.call("DELETE", f"/v1/acl/token/{own['AccessorID']}")
        expect(self.view).to_contain_text("Your token has ended")

    def test_a_login_lasts_for_the_open_tabs_unless_it_is_remembered(self) -> None:
        self.go("services")
        self.log_in("00000000-dead-dead-dead-000000000000")
        self.reported("This token does not exist")
        self.log_in(ROOT)
        expect(self.link("consul")).to_be_visible()
        expect(self.page.get_by_text("Initial Management Token")).to_be_visible()
        self.page.reload()
        expect(self.link("consul")).to_be_visible()
        other = self.open()
        other.goto(self.agent.ui + "services")
        expect(other.get_by_role("link", name="consul", exact=True)).to_be_visible()
        self.assertEqual(other.evaluate("localStorage.length"), 0)
        self.page.get_by_role("button", name="Log out").click()
        for page in (self.page, other):
            expect(page.locator("#view").get_by_text("You are not logged in")).to_be_visible()

        self.page.get_by_role("button", name="Log in").first.click()
        self.page.get_by_label("Token", exact=True).fill(ROOT)
        self.page.get_by_label("Remember in this browser").check()
        self.confirm("Log in")
        expect(self.link("consul")).to_be_visible()
        other.reload()
        expect(other.get_by_role("link", name="consul", exact=True)).to_be_visible()

    def test_a_login_with_an_auth_method(self) -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        )
        config = {"JWTValidationPubKeys": [public.decode()], "BoundAudiences": ["ui"], "JWTSupportedAlgs": ["ES256"]}
        self.agent.call("PUT", "/v1/acl/auth-method", {"Name": "sso", "Type": "jwt", "Config": config})
        rules = 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'
        self.agent.call("PUT", "/v1/acl/policy", {"Name": "look", "Rules": rules})
        self.agent.call("PUT", "/v1/acl/role", {"Name": "look", "Policies": [{"Name": "look"}]})
        self.agent.call("PUT", "/v1/acl/binding-rule", {"AuthMethod": "sso", "BindType": "role", "BindName": "look"})
        now = datetime.datetime.now(datetime.timezone.utc)
        claims = {"aud": "ui", "sub": "someone", "iat": now, "exp": now + datetime.timedelta(hours=1)}
        bearer = jwt.encode(claims, key, algorithm="ES256")
        self.go("services")
        self.page.get_by_role("button", name="Log in").first.click()
        self.page.get_by_text("Log in with an auth method").click()
        self.page.get_by_label("Auth method", exact=True).fill("sso")
        self.page.get_by_label("Bearer token").fill(bearer)
        self.confirm("Log in")
        self.reported("You are logged in.")
        expect(self.link("consul")).to_be_visible()

    def test_a_policy_is_tried_and_saved(self) -> None:
        self.go("acls/policies/new")
        self.log_in(ROOT)
        self.reported("You are logged in.")
        self.page.get_by_label("Name", exact=True).fill("web-reader")
        self.page.get_by_label("Rules", exact=True).fill('service "web" { policy = "read" }')
        self.page.get_by_label("Resource", exact=True).select_option("service")
        self.page.get_by_label("Name of the resource").fill("web")
        self.button("Try").click()
        expect(self.view.get_by_text("allowed", exact=True)).to_be_visible()
        self.page.get_by_label("Access", exact=True).select_option("write")
        self.button("Try").click()
        expect(self.view.get_by_text("denied", exact=True)).to_be_visible()
        self.button("Save").click()
        self.reported("The policy is saved.")
        names = [policy["Name"] for policy in self.agent.call("GET", "/v1/acl/policies")]
        self.assertIn("web-reader", names)
        # It is shown as it was saved, and can be changed.
        rules = self.page.get_by_label("Rules", exact=True)
        expect(rules).to_have_value('service "web" { policy = "read" }')
        rules.fill("service")
        self.button("Save").click()
        expect(self.page.locator("#reports").get_by_role("alert")).to_be_visible()

    def test_a_token_is_made_and_deleted(self) -> None:
        self.agent.call("PUT", "/v1/acl/policy", {"Name": "chosen", "Rules": ""})
        self.go("acls/tokens/new")
        self.log_in(ROOT)
        self.page.get_by_label("Description").fill("for a test")
        self.page.get_by_label("chosen").check()
        self.button("Save").click()
        self.reported("The token is saved.")
        made = next(one for one in self.agent.call("GET", "/v1/acl/tokens") if one["Description"] == "for a test")
        self.assertEqual([link["Name"] for link in made["Policies"]], ["chosen"])
        # Secrets are shown only to who asks.
        expect(self.view.get_by_text(made["AccessorID"])).to_be_visible()
        expect(self.view.get_by_text(made["SecretID"])).to_have_count(0)
        self.button("Show").click()
        expect(self.view.get_by_text(made["SecretID"])).to_be_visible()
        self.button("Delete…").click()
        self.confirm("Delete")
        self.reported("The token is deleted.")
        expect(self.link("for a test")).to_have_count(0)

    def test_durations_take_days(self) -> None:
        self.go("acls/tokens/new")
        self.log_in(ROOT)
        self.page.get_by_label("Ends after").fill("1w")
        self.button("Save").click()
        self.reported("Use the units d, h, m and s")
        self.page.get_by_label("Ends after").fill("7d")
        self.button("Save").click()
        expect(self.button("Delete…")).to_be_visible()
        made = self.agent.call("GET", "/v1/acl/token/" + self.page.url.rsplit("/", 1)[1])
        start, end = (datetime.datetime.fromisoformat(made[field]) for field in ("CreateTime", "ExpirationTime"))
        self.assertEqual(end - start, datetime.timedelta(days=7))
        self.go("history")
        self.button("Keep a history…").click()
        self.page.get_by_label("Prefix").fill("days/")
        self.page.get_by_label("Age", exact=True).fill("1.5d 2h")
        self.confirm("Save")
        expect(self.view.get_by_role("row").filter(has_text="days/")).to_contain_text("38h")

    def come_back(self) -> None:
        """Makes the view load its data again, as a return from another tab does."""
        self.page.evaluate("document.querySelector('acl-view').refresh()")

    def test_ticks_stay_with_their_names_when_the_lists_change(self) -> None:
        for kind, field in [("policy", "Policies"), ("role", "Roles")]:
            route = f"/v1/acl/{kind}"
            ids = {name: self.agent.call("PUT", route, {"Name": f"{name}-{kind}"})["ID"] for name in "klmn"}
            self.go("acls/tokens/new")
            if kind == "policy":
                self.log_in(ROOT)
            self.page.get_by_label("Description").fill(field)
            for name in "lmn":
                self.page.get_by_label(f"{name}-{kind}").check()
            for name in "abcdefg":
                self.agent.call("PUT", route, {"Name": f"{name}-{kind}"})
            self.agent.call("DELETE", f"{route}/{ids['l']}")
            self.agent.call("PUT", f"{route}/{ids['n']}", {"Name": f"h-{kind}"})
            self.come_back()
            expect(self.page.get_by_label(f"h-{kind}")).to_be_checked()
            self.button("Save").click()
            expect(self.button("Delete…")).to_be_visible()
            made = next(one for one in self.agent.call("GET", "/v1/acl/tokens") if one["Description"] == field)
            self.assertCountEqual([link["ID"] for link in made[field]], [ids["m"], ids["n"]])

    def test_typed_rules_stay_when_the_policy_is_loaded_again(self) -> None:
        policy = self.agent.call("PUT", "/v1/acl/policy", {"Name": "typed", "Rules": 'acl = "write"'})["ID"]
        self.go(f"acls/policies/{policy}")
        self.log_in(ROOT)
        rules = self.view.locator("textarea")
        rules.fill('acl = "read"')
        self.agent.call("PUT", f"/v1/acl/policy/{policy}", {"Name": "retyped", "Rules": 'acl = "write"'})
        self.come_back()
        expect(self.view.get_by_text("Somebody else has changed this")).to_be_visible()
        expect(rules).to_have_value('acl = "read"')

    def test_auth_methods_and_binding_rules_are_made_from_json(self) -> None:
        key = ec.generate_private_key(ec.SECP256R1()).public_key()
        public = key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        method = {"Name": "ci", "Type": "jwt", "Config": {"JWTValidationPubKeys": [public.decode()]}}
        self.go("acls/auth-methods/new")
        self.log_in(ROOT)
        definition = self.page.get_by_label("Definition")
        definition.fill('{"Name": ')
        self.button("Save").click()
        expect(self.page.locator("#reports").get_by_role("alert")).to_be_visible()
        definition.fill(json.dumps(method))
        self.button("Save").click()
        self.reported("The auth method is saved.")
        self.go("acls/binding-rules/new")
        definition.fill('{"AuthMethod": "ci", "BindType": "service", "BindName": "web"}')
        self.button("Save").click()
        self.reported("The binding rule is saved.")
        self.go("acls/binding-rules")
        expect(self.view.get_by_text("ci → service web")).to_be_visible()

    def test_every_view_opens_with_a_token_and_is_accessible(self) -> None:
        self.go("services")
        self.log_in(ROOT)
        expect(self.link("consul")).to_be_visible()
        for place in [*SECTIONS, *(f"acls/{kind}" for kind in KINDS), *(f"acls/{kind}/new" for kind in KINDS)]:
            with self.subTest(place):
                self.go(place)
                expect(self.page.locator("#view h1").first).to_be_visible()
                expect(self.page.locator("#view [data-state=forbidden]")).to_have_count(0)
                self.assert_accessible()
