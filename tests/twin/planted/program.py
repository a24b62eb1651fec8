"""Runs one of the programs inside the test's process, so that the test can plant a fault in it."""

import contextlib
import io
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

CURULE = os.environ["CURULE_BINARY"]


class ProgramTest(unittest.TestCase):
    def replace(self, owner, name, value):
        patch = mock.patch.object(owner, name, value)
        patch.start()
        self.addCleanup(patch.stop)

    def plant(self, owner, name, change):
        """`change` gets the result and the positional arguments of each call, and returns the new result."""
        real = getattr(owner, name)
        self.replace(owner, name, lambda *arguments, **named: change(real(*arguments, **named), *arguments))

    def setUp(self):
        self.scratch = Path(tempfile.mkdtemp(dir=os.environ["TWIN_SCRATCH"]))
        self.plant(subprocess, "Popen", self.end_with_test)

    def end_with_test(self, process, _command):
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def check(self, program, arguments, faults):
        """The program must fail and name these faults. Without any, it must pass."""
        self.replace(program, "isolate", lambda: self.scratch)
        with mock.patch("sys.argv", ["planted", *arguments]), contextlib.redirect_stdout(io.StringIO()) as output:
            code = program.main()

        self.assertEqual(code, 1 if faults else 0, output.getvalue())
        for fault in faults:
            self.assertIn(fault, output.getvalue())
        return output.getvalue()


def log_panic(folder, name):
    with (folder / f"{name}.log").open("a") as log:
        log.write("thread 'main' panicked at planted.rs:1:1\n")
