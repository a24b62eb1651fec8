"""Adds the binary to the wheel: the one that CURULE_WHEEL_BINARY names, or else a new optimized build."""

import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

NAME = "curule.exe" if sys.platform == "win32" else "curule"


class Hook(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        binary = Path(os.environ.get("CURULE_WHEEL_BINARY") or compile_in(Path(self.root))).resolve()

        build_data["shared_scripts"] = {str(binary): NAME}
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{platform_tag(binary)}"


def compile_in(root: Path) -> Path:
    if not shutil.which("cargo"):
        raise RuntimeError("Building Curule from source needs Rust and a C compiler, and `cargo` is not on the PATH.")

    subprocess.run(
        ["cargo", "build", "--locked", "--release", "--package=curule", "--target-dir=target"], cwd=root, check=True
    )
    return root / "target" / "release" / NAME


def platform_tag(binary: Path) -> str:
    """On Linux it names the oldest C library that will do, so pip refuses a wheel that could not run."""
    content = binary.read_bytes()
    machine = platform.machine()
    versions = [int(minor) for minor in re.findall(rb"\0GLIBC_2\.(\d+)", content)]
    if sys.platform == "linux" and versions:
        return f"manylinux_2_{max(versions)}_{machine}"

    # A dynamic binary names its loader in its first page.
    if sys.platform == "linux" and b"/ld-" not in content[:4096]:
        return f"manylinux_2_17_{machine}.musllinux_1_1_{machine}"

    return re.sub(r"[-.]", "_", sysconfig.get_platform())
