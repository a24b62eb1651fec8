"""The UI behind real web servers with their default settings, below a path prefix."""

import shutil
import subprocess
import tempfile
import urllib.request
from pathlib import Path

from browser import Tests
from deployment import wait_until
from harness.ports import free_port
from playwright.sync_api import Request, expect

NGINX = """daemon off; master_process off; pid {home}/pid; events {{}}
http {{ access_log off; client_body_temp_path {home}; proxy_temp_path {home}; fastcgi_temp_path {home}; uwsgi_temp_path {home};
  scgi_temp_path {home}; server {{ listen 127.0.0.1:{port}; location /consul/ {{ proxy_pass {agent}/; }} }} }}"""
APACHE = """{modules}
ServerName localhost
PidFile {home}/pid
ErrorLog /dev/null
Listen 127.0.0.1:{port}
ProxyPass /consul/ {agent}/
"""


class Proxies(Tests):
    def requested(self, request: Request) -> None:
        if not request.url.startswith(self.prefix):
            self.errors.append(f"asked {request.url}")

    def browse(self, program: str, config: str, *flags: str) -> None:
        """`cargo xtask` unpacks the program into `target`, unless it is installed."""
        root = Path("target", program).absolute() if Path("target", program).exists() else Path("/")
        binary = root / "usr/sbin" / program
        if not shutil.which(binary):
            self.skipTest(f"{program} is not installed")
        home, port = Path(self.enterContext(tempfile.TemporaryDirectory())), free_port()
        names = ("mpm_event", "authz_core", "proxy", "proxy_http")
        modules = "\n".join(f"LoadModule {name}_module {root}/usr/lib/apache2/modules/mod_{name}.so" for name in names)
        (home / "config").write_text(config.format(home=home, port=port, agent=self.agent.address, modules=modules))
        libraries = {"LD_LIBRARY_PATH": ":".join(map(str, root.glob("usr/lib/*-linux-gnu")))}
        server = self.enterContext(subprocess.Popen([str(binary), *flags, str(home / "config")], env=libraries, start_new_session=True))
        self.addCleanup(server.terminate)
        self.prefix = f"http://127.0.0.1:{port}/consul/"
        wait_until("the proxy answers", lambda: urllib.request.urlopen(self.prefix + "v1/status/leader").close() is None)

        self.agent.call("PUT", "/v1/kv/app/a%20b%25/db", "old")
        self.page.goto(self.prefix + "ui/dc1/kv/app/")
        self.link("a b%/").click()
        self.link("db").click()
        self.button("Edit").click()
        self.page.reload()
        self.page.get_by_role("textbox", name="Value").fill(program)
        self.button("Save").click()
        expect(self.page.locator("pre.value")).to_have_text(program)

    def test_nginx(self) -> None:
        self.browse("nginx", NGINX, "-e", "/dev/null", "-c")

    def test_apache(self) -> None:
        self.browse("apache2", APACHE, "-d", "/", "-DFOREGROUND", "-f")
