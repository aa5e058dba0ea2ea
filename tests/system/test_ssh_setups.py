"""If ``ssh NODE`` works, pvefleet works: real client set-ups against the lab's real sshd."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import chain, repeat
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.ssh_client import isolated_defaults, path_with_own_ssh
from tests.support.terminal import Terminal
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

_RELAY = """\
#!/bin/bash
exec 3<>"/dev/tcp/$1/$2" 4<&0
cat <&4 >&3 &
exec cat <&3
"""
"""A ProxyCommand that does what ``nc HOST PORT`` does."""


class Workstation:
    """A home directory and an ssh configuration of its own, without a hosts.toml."""

    def __init__(self, lab: Lab, home: Path, cleanup: ExitStack) -> None:
        self.lab, self.home, self._cleanup = lab, home, cleanup
        self.hosts = home / "hosts.toml"
        self.variables = {"HOME": str(home), "PATH": path_with_own_ssh(home / "config"), "SSH_AUTH_SOCK": ""}
        listed = tomllib.loads(lab.hosts_toml.read_text())["clusters"]["lab"]["nodes"]
        self.addresses = {name: tuple(listed[name]["address"].split(":")) for name in lab.names}
        for source, name in ((lab.identity, "key"), (Path(f"{lab.identity}.pub"), "public/key.pub")):
            (home / name).parent.mkdir(exist_ok=True)
            shutil.copy(source, home / name)
        shutil.copy(lab.known_hosts, home / "user_known_hosts")
        (home / "relay").write_text(_RELAY)
        (home / "relay").chmod(0o755)

    def configure(self, settings: str) -> None:
        """Write the ssh configuration. A node that *settings* give no address for is at its forwarded port."""
        nodes = "".join(
            f"Host {name}\n HostName {host}\n Port {port}\n HostKeyAlias {name}\n"
            for name, (host, port) in self.addresses.items()
        )
        host, port = self.addresses["pve01"]
        bastion = f"Host bastion\n HostName {host}\n Port {port}\n HostKeyAlias pve01\n"
        text = f"{settings.replace('HOME', str(self.home))}\n{nodes}{bastion}Host *\n User root\n"
        (self.home / "config").write_text(text + isolated_defaults(self.home))

    def run(self, *argv: str, **variables: str) -> str:
        """Run a program that has to succeed."""
        environment = self.variables | variables
        done = subprocess.run(
            argv, cwd=self.home, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def fab(self, *argv: str) -> CommandResult:
        return Operator(self.hosts).fab(*argv, **self.variables)

    def new_key(self, name: str) -> None:
        self.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", name)

    def start_agent(self, *keys: str) -> str:
        """Start an agent at ``agent`` in the home directory, move *keys* into it, and return its socket."""
        socket = self.home / "agent"
        agent = self._cleanup.enter_context(subprocess.Popen(("ssh-agent", "-D", "-a", socket), stdout=subprocess.PIPE))
        self._cleanup.callback(agent.terminate)
        assert wait_until(socket.exists)
        self.run("ssh-add", "-q", *keys, SSH_AUTH_SOCK=str(socket))
        for key in keys:
            (self.home / key).unlink()
        return str(socket)

    def on_node(self, name: str, script: str, undo: str) -> None:
        """Run *script* on a node, and *undo* after the test."""
        self._cleanup.callback(self.lab.exec, name, ["sh", "-c", f"{undo}; systemctl restart ssh"])
        assert self.lab.exec(name, ["sh", "-ec", f"{script}; systemctl restart ssh"])[0] == 0

    def configure_sshd(self, settings: str, *names: str) -> None:
        file = "/etc/ssh/sshd_config.d/setup.conf"
        for name in names or self.lab.names:
            self.on_node(name, f"echo '{settings}' >{file}", f"rm -f {file}")


@pytest.fixture
def workstation(lab_cluster: Lab, operator: Operator) -> Iterator[Workstation]:
    # pytest's own directories are too long for a socket.
    with ExitStack() as cleanup:
        yield Workstation(lab_cluster, Path(cleanup.enter_context(tempfile.TemporaryDirectory())), cleanup)


def key_in_password_manager(workstation: Workstation) -> None:
    workstation.start_agent("key")


def key_in_exported_agent(workstation: Workstation) -> None:
    workstation.variables["SSH_AUTH_SOCK"] = workstation.start_agent("key")


def more_keys_in_agent_than_sshd_tries(workstation: Workstation) -> None:
    others = [f"other{number}" for number in range(8)]
    for name in others:
        workstation.new_key(name)
    workstation.variables["SSH_AUTH_SOCK"] = workstation.start_agent(*others, "key")


def unauthorized_key(workstation: Workstation) -> None:
    workstation.new_key("other")


def own_key_for_pve03(workstation: Workstation) -> None:
    workstation.new_key("other")
    line = (workstation.home / "other.pub").read_text().strip()
    # The other nodes keep their access, because a replication job may become due during the test.
    usual_key = (workstation.home / "public/key.pub").read_text().split()[1]
    keys = f"grep -vF {usual_key} /root/.ssh/authorized_keys; echo '{line}'"
    workstation.on_node("pve03", f"({keys}) >/etc/ssh/own_keys", "rm /etc/ssh/own_keys")
    workstation.configure_sshd("AuthorizedKeysFile /etc/ssh/own_keys", "pve03")


def certificate(workstation: Workstation) -> None:
    workstation.new_key("ca")
    workstation.new_key("other")
    workstation.run("ssh-keygen", "-q", "-s", "ca", "-I", "operator", "-n", "root", "-V", "-1h:+1h", "other.pub")
    (workstation.home / "other-cert.pub").rename(workstation.home / "today.pub")
    line = (workstation.home / "ca.pub").read_text().strip()
    for name in workstation.lab.names:
        workstation.on_node(name, f"echo '{line}' >/etc/ssh/ca.pub", "rm /etc/ssh/ca.pub")
    workstation.configure_sshd("TrustedUserCAKeys /etc/ssh/ca.pub")


def login_without_key(workstation: Workstation) -> None:
    """With an empty password, sshd accepts the method "none", as Tailscale SSH does."""
    for name in workstation.lab.names:
        empty_password = "cp /etc/shadow /root/shadow; sed -i 's/^root:[^:]*:/root::/' /etc/shadow"
        workstation.on_node(name, empty_password, "cp /root/shadow /etc/shadow; rm /root/shadow")
    workstation.configure_sshd("PermitRootLogin yes\nPasswordAuthentication yes\nPermitEmptyPasswords yes")


def single_session(workstation: Workstation) -> None:
    workstation.configure_sshd("MaxSessions 1")


def key_per_host_name(workstation: Workstation) -> None:
    for name in workstation.lab.names:
        shutil.copy(workstation.home / "key", workstation.home / f"key-{name}")


@dataclass(frozen=True)
class Setup:
    """An ssh configuration, in which HOME is the home directory, and the transport of each node after discovery."""

    settings: str
    prepare: Callable[[Workstation], None] = lambda _: None
    transports: tuple[str, ...] = ("openssh",) * 3
    start_at: str = "pve01"


KEY = "IdentityFile HOME/key\n"
RELAY = "ProxyCommand HOME/relay %h %p\n"
FABRIC = ("fabric",) * 3


def inside(route: str, *numbers: int) -> str:
    """Return the settings for nodes that are reached by *route* at their addresses inside the lab."""
    return "".join(f"Host pve0{number}\n HostName 10.77.0.{number}\n Port 22\n {route}\n" for number in numbers)


SETUPS = {
    "key file": Setup(KEY, transports=FABRIC),
    "exported agent": Setup("", key_in_exported_agent, FABRIC),
    "password manager": Setup("IdentityAgent HOME/agent", key_in_password_manager),
    "password manager and public key": Setup(
        "IdentityAgent HOME/agent\nIdentityFile HOME/public/key.pub\nIdentitiesOnly yes", key_in_password_manager
    ),
    "one of many keys in the agent": Setup(
        "IdentityFile HOME/public/key.pub\nIdentitiesOnly yes", more_keys_in_agent_than_sshd_tries
    ),
    "second of several key files": Setup(f"IdentityFile HOME/other\n{KEY}", unauthorized_key),
    "another key for one node": Setup(
        f"Host pve03\n IdentityFile HOME/other\nHost pve01 pve02\n {KEY}",
        own_key_for_pve03,
        ("fabric", "fabric", "openssh"),
    ),
    "token in IdentityFile": Setup("IdentityFile HOME/key-%n", key_per_host_name),
    "CertificateFile": Setup("IdentityFile HOME/other\nCertificateFile HOME/today.pub", certificate),
    "no key": Setup("", login_without_key),
    "ProxyJump through the first member": Setup(KEY + inside("ProxyJump pve01", 2, 3)),
    "ProxyJump through a member with an alias": Setup(KEY + inside("ProxyJump bastion", 2, 3), start_at="pve02"),
    "two jump hosts": Setup(KEY + inside("ProxyJump pve01", 2) + inside("ProxyJump pve01,pve02", 3), start_at="pve03"),
    "ProxyCommand with a relay": Setup(KEY + RELAY),
    "ProxyCommand with ssh -W": Setup(KEY + inside("ProxyCommand ssh -W %h:%p bastion", 2, 3), start_at="pve02"),
    "MaxSessions 1": Setup(KEY + RELAY, single_session),
    "interactive settings": Setup(
        f"{KEY}{RELAY}RemoteCommand uname -n\nRequestTTY force\nPermitLocalCommand yes\nLocalCommand echo hello\n"
        "LogLevel QUIET\nVisualHostKey yes\nRemoteForward 7999 127.0.0.1:9\nControlMaster auto\nControlPath HOME/%n"
    ),
}


@pytest.mark.parametrize("name", SETUPS)
def test_discovery_ends_with_a_status_wherever_ssh_logs_in(workstation: Workstation, name: str) -> None:
    setup = SETUPS[name]
    setup.prepare(workstation)
    workstation.configure(setup.settings)
    command = () if "RemoteCommand" in setup.settings else ("uname", "-n")
    assert "pve03" in workstation.run("ssh", "pve03", *command)

    result = workstation.fab("cluster.discover", setup.start_at, "--yes", "--json")

    assert result.exit == 0, result.out + result.err
    assert result.document["status"]["nodes_read"] == 3
    document = tomllib.loads(workstation.hosts.read_text())
    cluster = document["clusters"]["lab"]
    transports = (node.get("transport", cluster.get("transport", "fabric")) for node in cluster["nodes"].values())
    assert (tuple(transports), "gateways" in document) == (setup.transports, False)
    assert workstation.fab("node.ssh", "pve03", "--", "uname -n").out.split()[-1:] == ["pve03"]


def test_discovery_switches_an_existing_file_to_openssh(workstation: Workstation) -> None:
    workstation.configure(KEY)
    assert workstation.fab("cluster.discover", "pve01", "--yes").exit == 0
    workstation.start_agent("key")
    workstation.configure("IdentityAgent HOME/agent")

    result = workstation.fab("cluster.discover", "pve01", "--yes")

    assert result.exit == 0, result.out + result.err
    assert workstation.hosts.read_text().count('transport = "openssh"') == 3


def test_a_changed_host_key_is_refused_although_ssh_accepts_it(workstation: Workstation) -> None:
    lax = "StrictHostKeyChecking no\nUpdateHostKeys yes\nControlMaster auto\nControlPath HOME/%n\nControlPersist 30\n"
    workstation.configure(f"{KEY}{RELAY}{lax}KnownHostsCommand /bin/cat HOME/user_known_hosts")
    nodes = "".join(f'nodes.{name}.address = "{name}"\n' for name in workstation.lab.names)
    workstation.hosts.write_text(f'[clusters.lab]\ntransport = "openssh"\n{nodes}')
    assert workstation.fab("cluster.trust", "--yes").exit == 0
    pins = workstation.home / "known_hosts"
    keys = dict(line.split(" ", 1) for line in pins.read_text().splitlines())
    changed = "".join(f"{name} {key}\n" for name, key in (keys | {"pve02": keys["pve03"]}).items())
    pins.write_text(changed)

    workstation.run("sh", "-c", "ssh pve02 true 2>/dev/null")
    try:
        status = workstation.fab("cluster.status", "--json", "-d")
        shell = workstation.fab("node.ssh", "pve02", "--", "uname -n")
        trust = workstation.fab("cluster.trust", "--yes", "--json")
    finally:
        workstation.run("ssh", "-O", "exit", "pve02")

    assert status.document["nodes_read"] == 2
    assert "via ProxyCommand -> error: SSH host key SHA256:" in status.err
    assert (shell.exit, shell.out) == (11, "")
    assert (trust.exit, trust.node("pve02")["state"]) == (3, "changed")
    assert pins.read_text() == changed


def test_one_passphrase_prompt_serves_all_nodes(workstation: Workstation) -> None:
    workstation.configure(KEY + RELAY)
    assert workstation.fab("cluster.discover", "pve01", "--yes").exit == 0
    workstation.run("ssh-keygen", "-q", "-p", "-N", "open sesame", "-f", "key")
    assert "could not sign" in (result := workstation.fab("cluster.status")).out + result.err

    terminal = Terminal()
    environment = workstation.variables | {"PVEFLEET_HOSTS": str(workstation.hosts)}
    argv = (sys.executable, "-m", "pvefleet", "cluster.status")
    with subprocess.Popen(argv, env=environment, preexec_fn=lambda: os.login_tty(terminal.program_fd)) as process:
        try:
            assert terminal.has("Enter passphrase", seconds=60), terminal.written
            terminal.type("open sesame\n")
            assert process.wait(60) == 0, terminal.written
        finally:
            process.kill()
            terminal.close()
    assert terminal.written.count("Enter passphrase") == 1


def on_terminal(workstation: Workstation, argv: tuple[str, ...], answers: Iterator[str]) -> tuple[int, str]:
    """Run pvefleet, and answer each password prompt. Return the exit code and the screen."""
    terminal, answered = Terminal(), 0
    environment = workstation.variables | {"PVEFLEET_HOSTS": str(workstation.hosts)}
    command = (sys.executable, "-m", "pvefleet", *argv)
    with subprocess.Popen(command, env=environment, preexec_fn=lambda: os.login_tty(terminal.program_fd)) as process:

        def answer_prompt() -> bool:
            nonlocal answered
            if terminal.written.count("'s password: ") > answered:
                answered += 1
                terminal.type(f"{next(answers)}\n")
            return process.poll() is not None

        try:
            assert wait_until(answer_prompt, 120), terminal.written
        finally:
            process.kill()
            terminal.close()
    return process.returncode, terminal.written


@pytest.mark.parametrize("route", ["", inside("ProxyJump bastion", 2, 3)], ids=["direct", "jump host"])
def test_a_password_login_works_without_any_key(workstation: Workstation, route: str) -> None:
    workstation.configure_sshd("PermitRootLogin yes\nPasswordAuthentication yes")
    workstation.configure(route)
    password, prompts = workstation.lab.state.root_password.read_text().strip(), 2 if route else 1

    code, screen = on_terminal(workstation, ("cluster.discover", "pve02", "--yes", "-d"), repeat(password))
    assert (code, password in screen) == (0, False), screen
    assert 'transport = "openssh-interactive"' in workstation.hosts.read_text()

    code, screen = on_terminal(workstation, ("cluster.status",), chain(["mistyped"], repeat(password)))
    assert (code, screen.count("'s password: ")) == (0, prompts + 1), screen

    unattended = workstation.fab("cluster.status")
    assert unattended.exit == 11
    assert "requires a password or one-time code" in " ".join((unattended.out + unattended.err).split())


def test_a_change_runs_and_a_dead_node_is_confirmed_behind_a_jump_host(workstation: Workstation, lab: Lab) -> None:
    workstation.configure(KEY + inside("ProxyJump pve01", 2, 3))
    assert workstation.fab("cluster.discover", "pve01", "--yes").exit == 0
    result = workstation.fab("cluster.restart-corosync", "pve02", "--yes")
    assert result.exit == 0, result.out + result.err
    statement = ("node.evidence", "pve03", "--confirm", "pve03 is off", "--reason", "unplugged")
    assert workstation.fab(*statement).exit != 0

    lab.kill("pve03")

    result = poll_until(lambda: workstation.fab(*statement), lambda result: result.exit == 0, 60)
    assert result.exit == 0, result.out
    assert "pve03 appears to be down" in workstation.fab("cluster.status").out
