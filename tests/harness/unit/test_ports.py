"""Two suites get different ports and addresses, even before an agent binds them."""

import subprocess
import sys
import unittest

from harness.ports import free_network, free_port

OTHER_SUITE = "from harness.ports import *; print(free_network(), *(free_port() for _ in range(60)))"


class Ports(unittest.TestCase):
    def test_nothing_is_given_twice(self) -> None:
        own = [free_network(), *(str(free_port()) for _ in range(60))]
        others = subprocess.check_output([sys.executable, "-B", "-c", OTHER_SUITE], text=True, timeout=60).split()
        self.assertEqual(len({*own, *others}), 2 * 61)
