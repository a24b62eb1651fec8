"""A view never hides a field that grants or denies access.

The tidy test keeps `crates/state/stored` equal to the stored types. Each of their fields that concerns access must be
in a table here, so a new field fails until a page shows it or `HARMLESS` says why none has to.
"""

import base64
import re
from pathlib import Path
from typing import Any

import jwt
from agent import ROOT
from browser import ACLS, Tests
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

STORED = Path(__file__).parents[2] / "crates/state/stored"
# All types of these concepts count, and these types of config entries and queries.
ABOUT_ACCESS = re.compile(
    r"(acl|intention)::|prepared_query::PreparedQuery\."
    r"|config_entry::(ServiceIntentions|Source|\w*Permission|Jwt(Requirement|Reference)|ClaimVerification|ExportedServices?|Consumer)\."
)
# Requests are in the log, but are no objects.
REQUEST = re.compile(r"::(AclCommand|\w+Batch(Set|Delete)|\w+Request|TokenBootstrap|LegacyToken|Mutation|Op)\.")
HARMLESS = {
    "it only dates or identifies a version": r"\.(create_index|modify_index|hash|\w*create_time|legacy_update_time|created_at|updated_at)$",
    "it identifies what the page names": r"\.(id|legacy_id|template_id)$",
    "it is a label": r"\.(description|display_name|meta|legacy_meta)$|Token\.(name|subject)$|\.token_name_format$",
    "it follows from the names": r"\.precedence$",
    "it has one possible value": r"\.(\w+_ns|(\w+_)?partition|namespace|(\w+_)?sameness_group|source_type)$|Source\.type$",
    "it is stored as expiration_time": r"Token\.expiration_ttl$",
    "it decides what is found, not who may": r"PreparedQuery\.(name|dns|service|session|template)$",
    "the Show button reveals it": r"Token\.secret_id$",
}
HEADER = {"name": "x-one", "exact": "is-exact", "prefix": "has-prefix", "suffix": "has-suffix", "regex": "has-regex", "contains": "has-part"}
IDENTITIES = {"service_identities": "billing", "node_identities": "app-7", "templated_policies": "builtin/service", "policies": "[x] linked"}
JWT = {
    "config_entry::JwtRequirement": {"providers": "login"},
    "config_entry::JwtReference": {"name": "login", "verify_claims": "VerifyClaims"},
    "config_entry::ClaimVerification": {"path": "the-claim", "value": "its-value"},
}
HTTP = {
    "config_entry::Permission": {"action": '"deny"', "http": "/exactly", "jwt": "inner-value"},
    "config_entry::HttpPermission": {"path_exact": "/exactly", "path_prefix": "/below", "path_regex": "/re.*", "methods": "PATCH", "header": "x-one"},
    "config_entry::HeaderPermission": {**HEADER, "present": '"Present": true', "invert": '"Invert": true', "ignore_case": '"IgnoreCase": true'},
}
# For each page: the fields of each type, with the text that shows them.
SHOWN: dict[str, dict[str, dict[str, str]]] = {
    "acls/tokens/{token}": {
        "acl::Token": {**IDENTITIES, "accessor_id": "{token}", "roles": "[x] holder", "expiration_time": "ends"},
        "acl::Link": {"name": "[x] linked"},
        "acl::ServiceIdentity": {"service_name": "billing", "datacenters": "billing:dc7"},
        "acl::NodeIdentity": {"node_name": "app-7", "datacenter": "app-7:dc8"},
        "acl::TemplatedPolicy": {"template_name": "builtin/service", "template_variables": ":mail", "datacenters": "mail:dc9"},
        "acl::Variables": {"name": ":mail"},
    },
    "acls/tokens/{local}": {"acl::Token": {"local": "only in this datacenter"}},
    "acls/tokens/{legacy}": {"acl::Token": {"rules": 'key "payroll/"', "type": "client"}},
    "acls/tokens/{login}": {"acl::Token": {"auth_method": "people"}},
    "acls/roles/{role}": {"acl::Role": {**IDENTITIES, "name": "holder"}},
    "acls/policies/{policy}": {"acl::Policy": {"name": "linked", "rules": 'operator = "read"', "datacenters": "dc6"}},
    "acls/auth-methods/people": {
        "acl::AuthMethod": {"name": "people", "type": "jwt", "config": "the-audience", "max_token_ttl": "3h0m0s", "token_locality": "global"},
    },
    "acls/binding-rules/{rule}": {
        "acl::BindingRule": {"auth_method": "people", "bind_type": "templated-policy", "bind_name": "builtin/node", "bind_vars": "bound-node", "selector": "the-team"},
    },
    "intentions/edit?source=web&destination=db": {
        "intention::Intention": {"source_name": "web →", "destination_name": "→ db", "permissions": "/exactly", "jwt": "its-value"},
        **JWT,
        **HTTP,
    },
    "intentions/edit?source=batch&destination=db": {"intention::Intention": {"action": "[x] Deny"}},
    "intentions": {"intention::Intention": {"source_peer": "from peer east"}},
    "config/service-intentions/db": {
        "config_entry::ServiceIntentions": {"name": '"db"', "sources": '"batch"', "jwt": "its-value"},
        "config_entry::Source": {"name": '"batch"', "action": '"allow"', "peer": '"east"', "permissions": "/exactly"},
        **JWT,
        **HTTP,
    },
    "config/exported-services/default": {
        "config_entry::ExportedServices": {"name": '"default"', "services": '"invoices"'},
        "config_entry::ExportedService": {"name": '"invoices"', "consumers": '"west"'},
        "config_entry::Consumer": {"peer": '"west"'},
    },
    "queries": {"prepared_query::PreparedQuery": {"token": "runs with its own token"}},
}
# The visible text, what the fields hold, and the boxes and choices that are on.
SEEN = """view => [
    view.innerText,
    ...[...view.querySelectorAll("textarea, input:not([type=checkbox])")].filter(one => one.checkVisibility()).map(one => one.value),
    ...[...view.querySelectorAll("label:has(:checked), [aria-pressed=true]")].map(one => `[x] ${one.innerText.trim()}`),
].join("\\n")"""


def requirement(value: str) -> dict[str, Any]:
    return {"Providers": [{"Name": "login", "VerifyClaims": [{"Path": ["the-claim"], "Value": value}]}]}


class Fields(Tests):
    token = ROOT

    @classmethod
    def setUpClass(cls) -> None:
        cls.flags = (ACLS, f'-hcl=acl {{ tokens {{ default = "{ROOT}" }} }}')
        super().setUpClass()

    def put(self, path: str, **body: object) -> Any:
        return self.agent.call("PUT", f"/v1/{path}", body)

    def create_acls(self) -> dict[str, str]:
        policy = self.put("acl/policy", Name="linked", Rules='operator = "read"', Datacenters=["dc6"])
        grants = {
            "Policies": [{"Name": "linked"}],
            "ServiceIdentities": [{"ServiceName": "billing", "Datacenters": ["dc7"]}],
            "NodeIdentities": [{"NodeName": "app-7", "Datacenter": "dc8"}],
            "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"Name": "mail"}, "Datacenters": ["dc9"]}],
        }
        role = self.put("acl/role", Name="holder", **grants)
        token = self.put("acl/token", Roles=[{"Name": "holder"}], ExpirationTTL="1h", **grants)
        local = self.put("acl/token", Local=True)
        self.put("acl/create", Name="old", Type="client", Rules='key "payroll/" { policy = "write" }')
        [legacy] = [one for one in self.agent.call("GET", "/v1/acl/tokens") if one.get("Legacy")]
        key = ec.generate_private_key(ec.SECP256R1())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        config = {"JWTValidationPubKeys": [public], "BoundAudiences": ["the-audience"], "JWTSupportedAlgs": ["ES256"], "ClaimMappings": {"team": "team"}}
        self.put("acl/auth-method", Name="people", Type="jwt", MaxTokenTTL="3h", TokenLocality="global", Config=config)
        bind = {"BindType": "templated-policy", "BindName": "builtin/node", "BindVars": {"Name": "bound-node"}}
        rule = self.put("acl/binding-rule", AuthMethod="people", Selector='value.team == "the-team"', **bind)
        bearer = jwt.encode({"aud": "the-audience", "team": "the-team", "nbf": 1, "exp": 2**32}, key, "ES256")
        login = self.agent.call("POST", "/v1/acl/login", {"AuthMethod": "people", "BearerToken": bearer})
        tokens = {"token": token, "local": local, "legacy": legacy, "login": login}
        return {"policy": policy["ID"], "role": role["ID"], "rule": rule["ID"], **{name: one["AccessorID"] for name, one in tokens.items()}}

    def create_entries(self) -> None:
        keys = {"Local": {"JWKS": base64.b64encode(b'{"keys": []}').decode()}}
        self.put("config", Kind="jwt-provider", Name="login", Issuer="issuer", JSONWebKeySet=keys)
        self.put("config", Kind="service-defaults", Name="db", Protocol="http")
        headers: list[dict[str, object]] = [{"Name": "x-one", field.title(): text} for field, text in HEADER.items() if field != "name"]
        headers += [{"Name": "x-two", "Present": True, "Invert": True}, {"Name": "x-three", "Exact": "a", "IgnoreCase": True}]
        permissions = [
            {"Action": "deny", "HTTP": {"PathExact": "/exactly", "Methods": ["PATCH"], "Header": headers}},
            {"Action": "allow", "HTTP": {"PathPrefix": "/below"}, "JWT": requirement("inner-value")},
            {"Action": "allow", "HTTP": {"PathRegex": "/re.*"}},
        ]
        sources = [{"Name": "web", "Permissions": permissions}, {"Name": "batch", "Action": "deny"}, {"Name": "far", "Peer": "east", "Action": "allow"}]
        self.put("config", Kind="service-intentions", Name="db", Sources=sources, JWT=requirement("its-value"))
        self.put("config", Kind="exported-services", Name="default", Services=[{"Name": "invoices", "Consumers": [{"Peer": "west"}]}])
        self.agent.call("POST", "/v1/query", {"Name": "open", "Token": ROOT, "Service": {"Service": "db"}})

    def test_every_stored_field_is_listed(self) -> None:
        lines = [line for file in STORED.iterdir() for line in file.read_text().splitlines()]
        stored = {line.split()[0].replace("r#", "") for line in lines if ABOUT_ACCESS.match(line) and not REQUEST.search(line)}
        shown = {f"{kind}.{field}" for types in SHOWN.values() for kind, fields in types.items() for field in fields}
        harmless = {field for field in stored if re.search("|".join(HARMLESS.values()), field)}
        self.assertEqual(sorted(stored - harmless), sorted(shown))

    def test_every_listed_field_is_shown(self) -> None:
        ids = self.create_acls()
        self.create_entries()
        for place, types in SHOWN.items():
            with self.subTest(place=place):
                self.go(place.format(**ids))
                self.view.locator("form, article").first.wait_for()
                seen = self.view.evaluate(SEEN)
                texts = {f"{kind}.{field}": text.format(**ids) for kind, fields in types.items() for field, text in fields.items()}
                self.assertEqual([field for field, text in texts.items() if text not in seen], [], seen)
