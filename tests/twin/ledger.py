"""What a run has learned about the subject's state: its tokens, and whether a write has changed a record."""

import json
from typing import Any

from operations import Op

NAMES = ("Key", "CheckID", "ServiceID", "AccessorID", "ID", "Node")


class Ledger:
    def __init__(self) -> None:
        self.tokens: set[str] = set()
        self._saved_tokens: set[str] = set()
        self._spans: dict[tuple[str, str], dict[str, tuple[int, int]]] = {}
        """For each version of a record and each of its texts: the first and the last write after which it was shown."""

    def note(self, op: Op, view: dict[str, Any], write: int) -> None:
        """`write` is the number of writes so far."""
        if view["status"] == 200:
            self._note_tokens(op)

        # The results of a transaction leave out fields, so they would hide a change.
        if op.kind != "txn":
            self.note_records(view["body"], write)

    def _note_tokens(self, op: Op) -> None:
        if op.kind == "acl.token-create":
            self.tokens.add(op.body["SecretID"].strip("<>"))
        elif op.kind == "acl.token-delete":
            self.tokens.discard(op.path.partition("<")[2].removesuffix("-accessor>"))
        elif op.kind == "snapshot.save":
            self._saved_tokens = set(self.tokens)
        elif op.kind == "snapshot.restore":
            self.tokens = set(self._saved_tokens)

    def note_records(self, body: Any, write: int) -> None:
        if isinstance(body, dict) and "ModifyIndex" in body:
            spans = self._spans.setdefault(_version(body), {})
            text = json.dumps(body, sort_keys=True)
            spans[text] = spans[text][0] if text in spans else write, write
        elif isinstance(body, (dict, list)):
            for item in body.values() if isinstance(body, dict) else body:
                self.note_records(item, write)

    def is_unchanged_by(self, write: int, record: dict[str, Any]) -> bool:
        """Whether the record had the same text before that write and after it."""
        return any(first < write <= last for first, last in self._spans.get(_version(record), {}).values())


def _version(record: dict[str, Any]) -> tuple[str, str]:
    return next((record[name] for name in NAMES if record.get(name)), ""), record["ModifyIndex"]
