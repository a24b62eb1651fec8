"""What is saved is what the user saw and chose."""

import base64
import json
import random
import re
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from deployment import TwoDatacenters, wait_until
from playwright.sync_api import expect

LOCK_FLAGS = 3304740253564472344
SEED = 1


class Exact(TwoDatacenters):
    def entries(self, prefix: str) -> dict[str, tuple[bytes, int]]:
        rows = self.agent.call("GET", f"/v1/kv/{prefix}?recurse")
        return {row["Key"].removeprefix(prefix): (base64.b64decode(row["Value"] or ""), row["Flags"]) for row in rows}

    def test_an_edit_keeps_line_endings_flags_and_numbers(self) -> None:
        numbers = '{"v":1.10,"v":1e999,"2":123456789012.123456789,"1":[]}'
        indented = '{\n  "v": 1.10,\n  "v": 1e999,\n  "2": 123456789012.123456789,\n  "1": []\n}'
        for before, keys, after in [
            ("a\r\nb\r\n", ["Control+End", "x", "Enter"], "a\r\nb\r\nx\r\n"),
            ("a\rb\r\n\n\nc", ["Control+End", "ArrowLeft", "Backspace", "Control+Home", "y"], "ya\rb\r\n\nc"),
            (numbers, [], indented),
        ]:
            self.agent.call("PUT", f"/v1/kv/bytes?flags={LOCK_FLAGS}", before)
            self.go("kv/bytes?edit=1")
            for key in keys:
                self.page.get_by_role("textbox", name="Value").press(key)
            if not keys:
                self.button("Indent").click()
            self.button("Save").click()
            expect(self.view.get_by_text(f"flags {LOCK_FLAGS}")).to_be_visible()
            self.assertEqual(self.entries("bytes"), {"": (after.encode(), LOCK_FLAGS)})

    def test_the_menu_and_dangerous_dialogs_name_the_datacenter(self) -> None:
        for agent in (self.agent, self.second):
            agent.call("PUT", "/v1/kv/both/key", agent.node)
        self.go("kv")
        menu = self.page.get_by_role("combobox", name="Datacenter")
        for name in ("dc2", "dc1"):
            menu.select_option(name)
        self.page.go_back()
        expect(menu).to_have_value("dc2")
        self.link("both/").click()
        self.button("Delete folder…").click()
        expect(self.page.get_by_role("dialog")).to_contain_text("In the datacenter dc2")
        expect(self.page.get_by_role("button", name="Cancel")).to_be_focused()
        self.confirm("Delete")
        self.reported("both/ is deleted.")
        self.assertEqual(self.entries("both/"), {"key": (b"here", 0)})

    def test_every_form_notices_a_change_underneath(self) -> None:
        """At a random moment, somebody else changes the field that the user does not touch. Neither change may be lost."""
        dice, call = random.Random(SEED), self.agent.call
        exact = "/v1/connect/intentions/exact?source=a&destination=b"
        policy = call("PUT", "/v1/acl/policy", {"Name": "shared", "Rules": "# a\r\n"})["ID"]
        role = call("PUT", "/v1/acl/role", {"Name": "shared"})["ID"]
        token = call("PUT", "/v1/acl/token", {})["AccessorID"]
        call("PUT", exact, {"Action": "allow"})

        def identity(number: int, _: Any) -> Any:
            return [{"ServiceName": f"s{number}"}]

        forms: list[tuple[str, str, str, Callable[[int, Any], Any]]] = [
            (f"acls/policies/{policy}", f"/v1/acl/policy/{policy}", "Rules", lambda number, _: f"# {number}\r\n"),
            (f"acls/roles/{role}", f"/v1/acl/role/{role}", "ServiceIdentities", identity),
            (f"acls/tokens/{token}", f"/v1/acl/token/{token}", "ServiceIdentities", identity),
            ("intentions/a:a:a:b:b:b", exact, "Action", lambda _, now: "deny" if now == "allow" else "allow"),
        ]
        for number, (place, route, field, value) in enumerate(forms * 3):
            self.go(place)
            description = self.page.get_by_label("Description")
            expect(description).to_be_visible()
            stored = call("GET", route)
            kept = {name: stored[name] for name in ("Name", "Description") if name in stored}
            theirs = value(number, stored.get(field))
            steps: list[Callable[[], object]] = [lambda: description.fill(f"mine {number}")]
            steps += [lambda: self.page.evaluate("document.querySelector('#view > *').refresh()")] * dice.randrange(3)
            steps.insert(dice.randrange(1, len(steps) + 1), lambda: call("PUT", route, kept | {field: theirs}))
            for step in steps:
                step()
            self.button("Save").click()
            self.reported("Not saved")
            self.button("Keep my changes").click()
            self.button("Save").click()
            self.reported("is saved.")
            saved = call("GET", route)
            self.assertEqual((saved["Description"], saved[field]), (f"mine {number}", theirs), f"{place}, seed {SEED}")

    def test_forms_for_json_notice_a_change_underneath(self) -> None:
        call = self.agent.call
        method = {"Name": "iam", "Type": "aws-iam", "Config": {"BoundIAMPrincipalARNs": ["arn:aws:iam::123456789012:role/a"]}}
        call("PUT", "/v1/acl/auth-method", method)
        rule = call("PUT", "/v1/acl/binding-rule", {"AuthMethod": "iam", "BindType": "service", "BindName": "a"})
        entry = {"Kind": "service-defaults", "Name": "json"}
        call("PUT", "/v1/config", entry)
        for place, route, theirs in [
            ("acls/auth-methods/iam", "/v1/acl/auth-method/iam", method | {"Description": "theirs"}),
            (f"acls/binding-rules/{rule['ID']}", f"/v1/acl/binding-rule/{rule['ID']}", rule | {"Description": "theirs"}),
            ("config/service-defaults/json", "/v1/config", entry | {"Meta": {"by": "theirs"}}),
        ]:
            self.go(place)
            self.page.get_by_label("Definition").press_sequentially(" ")
            call("PUT", route, theirs)
            self.button("Save").click()
            self.reported("Not saved")
            self.button("Discard my changes").click()
            expect(self.page.get_by_label("Definition")).to_have_value(re.compile("theirs"))
            self.button("Save").click()
            self.reported("is saved.")

    def test_a_config_entry_is_edited_in_a_secondary_datacenter(self) -> None:
        route = "/v1/config/service-defaults/copied"
        self.second.put_keys(["moves/the/index"])
        self.go_to_second("config")
        self.button("New entry…").click()
        self.page.get_by_role("textbox", name="Name", exact=True).fill("copied")
        self.confirm("Continue")
        for protocol in ("http", "grpc"):
            self.page.get_by_label("Definition").fill(json.dumps({"Kind": "service-defaults", "Name": "copied", "Protocol": protocol}))
            self.button("Save").click()
            wait_until("dc2 has it", lambda: self.second.call("GET", route)["Protocol"] == protocol)
            self.page.reload()
        self.button("Delete…").click()
        self.confirm("Delete")
        self.reported("The entry is deleted.")
        self.assertNotIn("copied", str(self.agent.call("GET", "/v1/config/service-defaults")))

    def test_a_token_gets_identities(self) -> None:
        self.go("acls/tokens/create")
        for label, text in [("Service identities", "web\napi:dc1,dc2"), ("Node identities", "n:dc1"), ("Templates", "builtin/node:m")]:
            self.page.get_by_label(label).fill(text)
        self.button("Save").click()
        expect(self.button("Delete…")).to_be_visible()
        expect(self.page.get_by_label("Templates")).to_have_value("builtin/node:m")
        made = self.agent.call("GET", "/v1/acl/token/" + self.page.url.rsplit("/", 1)[1])
        self.assertIn({"ServiceName": "api", "Datacenters": ["dc1", "dc2"]}, made["ServiceIdentities"])
        self.assertEqual(made["NodeIdentities"], [{"NodeName": "n", "Datacenter": "dc1"}])

    def test_a_folder_is_copied_renamed_exported_and_imported(self) -> None:
        self.agent.put_keys([f"from/many/{number}" for number in range(70)])
        self.agent.call("PUT", f"/v1/kv/from/flagged?flags={LOCK_FLAGS}", "a\r\n")
        self.agent.call("PUT", "/v1/kv/from/large", "x" * 500_000)
        self.agent.call("PUT", "/v1/kv/taken/large", "theirs")
        original = self.entries("from/")
        self.go("kv/from")
        for action, target, result in [("Copy", "taken", "exists already"), ("Copy", "copy", "is copied"), ("Rename", "moved/", "is renamed")]:
            self.button(f"{action}…").click()
            self.page.get_by_label("New folder").fill(target)
            self.confirm(action)
            self.reported(result)
        expect(self.page).to_have_url(re.compile("/kv/moved/$"))
        self.assertEqual([self.entries(name) for name in ("from/", "moved/", "taken/")], [original, original, {"large": (b"theirs", 0)}])
        self.assertNotIn("copy/", self.agent.call("GET", "/v1/kv/?keys&separator=/"))

        with self.page.expect_download() as download:
            self.button("Export").click()
        text = Path(download.value.path()).read_text()
        self.assertIn({"key": "moved/flagged", "flags": LOCK_FLAGS, "value": "YQ0K"}, json.loads(text))
        file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "keys.json"
        file.write_text(text, encoding="utf-16")
        self.button("Import…").click()
        self.page.get_by_label("File").set_input_files(file)
        self.page.get_by_label("Put this in front").fill("in/")
        self.confirm("Continue")
        expect(self.page.get_by_role("dialog")).to_contain_text("creates 72 keys and overwrites 0 keys")
        self.confirm("Import")
        self.reported("The keys are imported.")
        self.assertEqual(self.entries("in/moved/"), original)

    def test_a_binary_key_is_not_emptied(self) -> None:
        self.agent.call("PUT", "/v1/kv/binary", "\x00\x01")
        self.go("kv/binary?edit=1")
        self.reported("binary value")
        expect(self.button("Save")).to_have_count(0)

    def test_consuls_bookmarks_work_and_an_unknown_address_says_so(self) -> None:
        self.agent.register("failing", status="critical")
        self.agent.call("PUT", "/v1/kv/db", "the value")
        for place, text in [
            ("services?status=critical,warning", "failing"), ("overview/server-status", "1 healthy server"),
            ("intentions/create", "New intention"), ("acls/policies/create", "New policy"), ("kv/db/create", "New key"),
            ("services/failing/instances/here/failing-1/health-checks", "failing check"), ("../settings", "failing"),
            ("nowhere", "No such page"), ("acls/nothing", "No such page"),
        ]:
            self.go(place)
            expect(self.page.locator("#view, dialog").get_by_text(text).first).to_be_visible()
        self.use(self.restricted("db", 'key "db" { policy = "read" }'))
        self.go("kv/db/edit")
        expect(self.page.locator("pre.value")).to_have_text("the value")
