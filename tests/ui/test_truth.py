"""No view says that things are fine when they are not, and none hides what grants access."""

import base64

from agent import ROOT, Agent
from browser import ACLS, LONG_ID, LONG_NODE, Tests
from deployment import wait_until
from harness.ports import free_port
from playwright.sync_api import expect


class Truth(Tests):
    token = ROOT

    @classmethod
    def setUpClass(cls) -> None:
        cls.flags = (ACLS, f'-hcl=acl {{ tokens {{ default = "{ROOT}" }} }}', f"-grpc-tls-port={free_port()}")
        super().setUpClass()

    def write(self, kind: str, name: str, **fields: object) -> None:
        self.agent.call("PUT", "/v1/config", {"Kind": kind, "Name": name, **fields})

    def changes(self) -> list[str]:
        expect(self.view.locator(".diff").first).to_be_visible()
        return [text.strip() for text in self.view.locator(".diff").first.locator("del, ins").all_inner_texts()]

    def test_a_peer_has_its_services_listed_and_its_failure_shown(self) -> None:
        far = Agent(f"-grpc-tls-port={free_port()}", node="far")
        self.addCleanup(far.stop)
        far.register("invoices")
        exported = [{"Name": "invoices", "Consumers": [{"Peer": "shop"}]}]
        far.call("PUT", "/v1/config", {"Kind": "exported-services", "Name": "default", "Services": exported})
        wait_until("it has a CA", lambda: far.call("POST", "/v1/peering/token", {"PeerName": "shop"}))
        secret = far.call("POST", "/v1/peering/token", {"PeerName": "shop"})["PeeringToken"]
        self.agent.call("POST", "/v1/peering/establish", {"PeerName": "billing", "PeeringToken": secret})
        self.addCleanup(self.agent.call, "DELETE", "/v1/peering/billing")
        wait_until("it is imported", lambda: self.agent.call("GET", "/v1/health/service/invoices?peer=billing"))
        self.go("services")
        expect(self.view.get_by_text("from peer billing")).to_have_count(1)
        self.link("invoices").click()
        self.button("Details of invoices-1").click()
        expect(self.view.get_by_text("get 1 of 1 instance")).to_be_visible()
        expect(self.button("Deregister…")).to_have_count(0)

        far.stop()
        self.go("overview")
        expect(self.view.get_by_role("listitem").filter(has_text="peering_failing")).to_contain_text("billing")
        expect(self.view.locator("h1")).to_contain_text("Something")
        self.assert_accessible()
        self.assert_fits_a_phone()

    def test_a_mistaken_registration_has_a_warning(self) -> None:
        body = {"Name": "mistaken", "Address": "<b>10.0.0.2:80", "Check": {"TTL": 30}}
        self.agent.call("PUT", "/v1/agent/service/register", body)
        self.go("services/mistaken")
        notes = self.view.locator("article .note.warning")
        expect(notes).to_contain_text(['The address "<b>10.0.0.2:80" is no IP address', 'write "30s"'])
        self.assert_accessible()

    def test_a_closed_gateway_is_not_green(self) -> None:
        tls = {"Certificates": [{"Kind": "inline-certificate", "Name": "missing"}]}
        self.write("api-gateway", "front", Listeners=[{"Name": "web", "Port": 8443, "Protocol": "http", "TLS": tls}])
        self.agent.call("PUT", "/v1/agent/service/register", {"Name": "front", "Kind": "api-gateway", "Port": 1})
        self.go("gateways")
        expect(self.view.get_by_text('certificate "missing" not found')).to_be_visible()
        expect(self.view.locator("section .line .glyph").first).to_have_attribute("title", "critical")
        self.assert_fits_a_phone()

    def test_a_token_shows_the_rules_that_its_form_cannot_edit(self) -> None:
        rules = 'key "payroll/" { policy = "write" }'
        self.agent.call("PUT", "/v1/acl/create", {"Name": "old deploy token", "Type": "client", "Rules": rules})
        [token] = [one for one in self.agent.call("GET", "/v1/acl/tokens") if one["Description"] == "old deploy token"]
        self.go("acls/tokens?filter=deploy")
        expect(self.view.get_by_text("legacy rules")).to_be_visible()
        self.link("old deploy token").click()
        expect(self.view.get_by_role("group", name="Other fields")).to_contain_text(rules)
        self.page.get_by_label("Description").fill("renamed")
        self.button("Save").click()
        self.reported("The token is saved.")
        stored = self.agent.call("GET", f"/v1/acl/token/{token['AccessorID']}")
        self.assertEqual((stored["Description"], stored.get("Rules")), ("renamed", rules))

    def test_a_long_list_of_policies_has_a_filter_and_the_linked_ones_first(self) -> None:
        for number in range(20):
            self.agent.call("PUT", "/v1/acl/policy", {"Name": f"team-{number:02}"})
        token = self.agent.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "team-19"}]})
        self.go(f"acls/tokens/{token['AccessorID']}")
        boxes = self.view.get_by_role("group", name="Policies").locator("label")
        expect(boxes.first).to_have_text("team-19")
        self.page.get_by_label("Find policies").fill("M-07")
        expect(boxes).to_have_text(["team-19", "team-07"])

    def test_a_required_jwt_is_named(self) -> None:
        keys = {"Local": {"JWKS": base64.b64encode(b'{"keys": []}').decode()}}
        self.write("jwt-provider", "login", Issuer="issuer", JSONWebKeySet=keys)
        self.write("service-defaults", "inventory", Protocol="http")
        sources = [{"Name": "checkout", "Action": "allow"}]
        self.write("service-intentions", "inventory", Sources=sources, JWT={"Providers": [{"Name": "login"}]})
        self.go("intentions")
        self.page.get_by_label("Caller").fill("checkout")
        self.page.get_by_label("Called service").fill("inventory")
        self.button("Check").click()
        expect(self.view.locator("p[role=status]")).to_contain_text("Only with a valid token of login")
        expect(self.view.get_by_text("needs a token of login")).to_be_visible()
        self.link("checkout → inventory").first.click()
        expect(self.view.get_by_role("group", name="Other fields")).to_contain_text("login")

    def test_the_list_of_config_entries_updates(self) -> None:
        self.write("service-defaults", "first")
        self.go("config")
        expect(self.link("first")).to_be_visible()
        self.write("service-defaults", "second")
        expect(self.link("second")).to_be_visible()

    def test_a_new_key_may_not_begin_with_a_slash(self) -> None:
        self.go("kv")
        self.button("New key…").click()
        self.page.get_by_label("Name", exact=True).fill("/app/host")
        self.confirm("Continue")
        self.reported("must not begin with a slash")

    def test_long_names_stay_readable_on_a_phone(self) -> None:
        service = {"ID": "payments-7d9f8c6b5-x2k4q", "Service": "payments", "Port": 8080}
        self.agent.call("PUT", "/v1/catalog/register", {"Node": LONG_NODE, "Address": "10.120.33.38", "Service": service})
        self.go("services/payments")
        expect(self.link(LONG_NODE)).to_be_visible()
        self.assert_fits_a_phone()
        box = self.view.locator("[data-instance] h2").bounding_box()
        assert box is not None
        self.assertLess(box["height"], 50)

    def test_names_without_a_break_wrap_on_a_phone(self) -> None:
        word = "w" * 120
        self.agent.call("PUT", "/v1/acl/policy", {"Name": word})
        checks = [{"CheckID": f"{word}{of}", "Name": word, "Notes": word, "Status": "critical", "ServiceID": of} for of in ("", "wide")]
        self.agent.call("PUT", "/v1/catalog/register", {"Node": "wide", "Address": "192.0.2.1", "Service": {"Service": "wide"}, "Checks": checks})
        self.addCleanup(self.agent.call, "PUT", "/v1/catalog/deregister", {"Node": "wide"})
        for place in ("acls/tokens/new", "acls/roles/new", "services/wide", "nodes/wide"):
            with self.subTest(place):
                self.go(place)
                expect(self.view).to_contain_text(word)
                self.assert_fits_a_phone()

    def test_a_sidecar_is_shown_with_its_service(self) -> None:
        self.agent.register("cart", Connect={"SidecarService": {"Port": free_port()}})
        self.go("services?filter=cart")
        expect(self.view.get_by_text("with sidecar")).to_have_count(1)
        expect(self.link("cart-sidecar-proxy")).to_have_count(0)

    def test_changes_are_shown_before_saving_and_between_versions(self) -> None:
        lines = [f"line {number}" for number in range(120)]
        self.agent.call("PUT", "/v1/kv-retention/app/")
        self.agent.call("PUT", "/v1/kv/app/file", "\n".join(lines))
        self.go("kv/app/file?edit=1")
        self.page.get_by_label("Value", exact=True).fill("\n".join([*lines[:20], *lines[21:90], "<b>new</b>", *lines[90:]]))
        expected = ["- line 20", "+ <b>new</b>"]
        self.assertEqual(self.changes(), expected)
        expect(self.view.locator(".diff")).not_to_contain_text("line 50")
        self.assert_accessible()
        self.button("Save").click()
        self.link("History").click()
        self.assertEqual(self.changes(), expected)
        self.assert_fits_a_phone()

        policy = self.agent.call("PUT", "/v1/acl/policy", {"Name": "changed", "Rules": 'operator = "read"'})
        self.go(f"acls/policies/{policy['ID']}")
        self.page.get_by_role("textbox", name="Rules").fill('operator = "write"')
        self.assertEqual(self.changes(), ['- operator = "read"', '+ operator = "write"'])
        self.button("Reset").click()

        self.write("service-defaults", "changed", Protocol="http")
        self.go("config/service-defaults/changed")
        editor = self.page.get_by_label("Definition")
        editor.fill(editor.input_value().replace('"http"', '"grpc"'))
        self.assertEqual(self.changes(), ['-   "Protocol": "http",', '+   "Protocol": "grpc",'])

    def test_a_config_entry_is_written_in_hcl(self) -> None:
        self.write("service-defaults", LONG_ID, Protocol="http")
        self.go(f"config/service-defaults/{LONG_ID}")
        editor, start = self.page.get_by_label("Definition"), f'Kind = "service-defaults"\nName = "{LONG_ID}"\n'
        editor.fill(f'{start}Protocl = "<b>grpc</b>"')
        expect(self.view.get_by_role("status")).to_contain_text("Protocl")
        editor.fill(f'{start}Protocol = "grpc" # A comment.')
        expect(self.view.locator(".diff").locator("del, ins")).to_have_text(['- "Protocol": "http",', '+ "Protocol": "grpc",'])
        self.assert_accessible()
        self.assert_fits_a_phone()
        self.button("Save").click()
        self.reported("The entry is saved.")
        self.assertEqual(self.agent.call("GET", f"/v1/config/service-defaults/{LONG_ID}")["Protocol"], "grpc")
        self.page.reload()
        editor.fill(start.replace(LONG_ID, "other"))
        self.button("Save").click()
        self.reported("Kind and Name must stay as they are")

    def test_an_intention_is_added_beside_one_with_metadata(self) -> None:
        old = {"SourceName": "old", "DestinationName": "ledger", "Action": "allow", "Meta": {"team": "a"}}
        self.agent.call("POST", "/v1/connect/intentions", old)
        self.go("intentions/new?source=new&destination=ledger")
        self.button("By HTTP request").click()
        self.button("Save").click()
        self.reported("Remove the Legacy fields")
        self.button("Deny").click()
        self.button("Save").click()
        self.reported("The intention is saved.")
        stored = self.agent.call("GET", "/v1/config/service-intentions/ledger")["Sources"]
        found = {one["Name"]: (one["Action"], one.get("LegacyMeta")) for one in stored}
        self.assertEqual(found, {"old": ("allow", {"team": "a"}), "new": ("deny", None)})

    def test_the_history_describes_its_authors_and_fits_a_phone(self) -> None:
        token = self.agent.call("PUT", "/v1/acl/token", {"Description": "<b>deploy</b>", "Policies": [{"Name": "global-management"}]})
        self.agent.call("PUT", "/v1/kv-retention/long/")
        self.agent.token = token["SecretID"]
        self.addCleanup(setattr, self.agent, "token", ROOT)
        self.agent.call("PUT", f"/v1/kv/long/{LONG_ID}", "1")
        self.go("history?prefix=long/")
        expect(self.view.get_by_role("row").filter(has_text=LONG_ID)).to_contain_text("<b>deploy</b>")
        self.assert_fits_a_phone()

    def test_the_topology_fits_a_phone(self) -> None:
        proxy = {"Upstreams": [{"DestinationName": LONG_NODE, "LocalBindPort": free_port()}]}
        self.agent.register(LONG_NODE)
        self.agent.register("caller", Connect={"SidecarService": {"Port": free_port(), "Proxy": proxy}})
        self.go("services/caller/topology")
        expect(self.link(LONG_NODE)).to_be_visible()
        self.assert_fits_a_phone()

    def test_an_instance_says_where_dns_and_the_mesh_differ(self) -> None:
        self.agent.register("mail", 1, "warning")
        self.agent.register("mail", 2, Connect={"SidecarService": {"Port": free_port(), "Check": {"TTL": "1h"}}})
        self.agent.register("mail", 3, "critical")
        self.agent.register("mail", 4)
        self.go("services/mail")
        for number, why in enumerate([
            'Left out: check "mail check" is warning. DNS returns it, unless only_passing is set',
            "Returned: all its checks pass. The mesh leaves it out: its sidecar is critical",
            'Left out: check "mail check" is critical',
            "Returned: all its checks pass",
        ], 1):
            expect(self.view.locator(f"[data-instance=mail-{number}] .why")).to_have_text(why)
