"""The words that run a command as root of its own network and processes."""

import os

# In a user namespace, the real root could not enter another user's home, where the checkout may be.
AS_ROOT = ["--map-root-user"] if os.geteuid() else []
NAMESPACES = ["unshare", *AS_ROOT, "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
