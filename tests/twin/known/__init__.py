"""The differences from Consul 1.16.3 that are expected, in groups for `--expect`. Everything else is a fault."""

from known import better, deliberate, harmless, mixed, version

GROUPS = {
    "deliberate": deliberate.RULES,
    "version": version.RULES,
    "better": better.RULES,
    "harmless": harmless.RULES,
    "promises": mixed.RULES,
}
