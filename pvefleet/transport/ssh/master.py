"""One ``ssh`` master process. It exits and its directory is removed when pvefleet ends, even if that is killed."""

from __future__ import annotations

import os
import re
import selectors
import shutil
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from pvefleet.transport.environment import current_environment
from pvefleet.transport.ssh.failures import LoginFailure, LoginStage
from pvefleet.transport.ssh.known_hosts import HostKey, KnownHosts, read
from pvefleet.transport.ssh.login_log import LoginLog
from pvefleet.transport.ssh.login_prompts import LoginDialog
from pvefleet.transport.ssh.openssh import Hop, host_key_argv, master_argv
from pvefleet.transport.ssh.temporary_agent import agent_environment
from pvefleet.transport.ssh.tied_process import EXITED, make_socket_directory, start_tied

_SENT_COMMAND = re.compile(r"debug1: Sending command: .*?(<[0-9a-f]{32}>)")


@dataclass(frozen=True, slots=True)
class SshRoute:
    """The hops to a node. *through* is the socket of a master that is already logged in to the previous hop."""

    hops: tuple[Hop, ...]
    through: Path | None = None

    @property
    def label(self) -> str:
        """``host:port``, or ``host:port via HOST``."""
        target = self.hops[-1]
        jump_host = self.hops[-2].name if self.hops[1:] else target.config.proxy if target.config else ""
        return f"{target.endpoint} via {jump_host}" if jump_host else str(target.endpoint)


class SshMaster:
    """An ``ssh`` process that logs in over *route* and then carries the commands.

    Args:
        on_result: called when the login has succeeded or failed.
        key_only: only fetch the host key, and do not log in.
        prompts_for: the node's cluster, if the login may ask for a password or a one-time code.

    Raises:
        OSError: the process or its directory cannot be created.
    """

    def __init__(
        self,
        route: SshRoute,
        known: KnownHosts,
        on_result: Callable[[SshMaster], None],
        *,
        key_only: bool = False,
        prompts_for: str | None = None,
    ) -> None:
        target = route.hops[-1]
        pins = _pins(target, known)
        self.route = route
        self.ready = False
        self.started = time.monotonic()
        self.ended = threading.Event()
        self.log = LoginLog(target.endpoint, has_pins=bool(pins), through_peer=route.through is not None)
        self.sent_marks: set[bytes] = set()
        """The markers of the commands that ssh has sent to the node. It logs a command before it sends it."""
        self._on_result, self._key_only = on_result, key_only
        self._fingerprints = {pin.fingerprint for pin in pins} if target.config else None
        self._untrusted = False
        directory = make_socket_directory()
        self.socket = directory / "master"
        self._known_hosts = directory / "known_hosts" if target.config else known.path
        self._dialog: LoginDialog | None = None
        try:
            environment = agent_environment()
            if prompts_for is not None:
                self._dialog = LoginDialog(prompts_for, target.name, directory, self.close)
                environment = self._dialog.environment(environment or current_environment().variables)
            if target.config:
                # ssh trusts exactly the keys that Fabric would, including keys that are not in the file yet.
                self._known_hosts.write_text(_known_hosts_text(route.hops[: -1 if key_only else None], known))
            argv = (
                host_key_argv(route.hops, self._known_hosts, known.key_types(target.name))
                if key_only
                else master_argv(route.hops, self._known_hosts, self.socket, route.through, prompts=bool(self._dialog))
            )
            self._process = start_tied(argv, directory, environment)
        except OSError:
            self._end_dialog()
            shutil.rmtree(directory, ignore_errors=True)
            raise
        threading.Thread(target=self._listen, name=f"ssh-{target.name}", daemon=True).start()

    @property
    def via(self) -> str:
        """The label of the route."""
        return self.route.label

    @property
    def failure(self) -> LoginFailure:
        """The reason why the login has not succeeded."""
        if self._untrusted:
            return self.log.untrusted_key_failure()
        if self._dialog and self._dialog.is_unanswered:
            return self.log.unanswered_prompt_failure()
        if not self.ended.is_set():
            return self.log.timeout_failure()
        dialog = self._dialog
        return self.log.exit_failure(may_prompt=bool(dialog), answered=bool(dialog and dialog.has_answered))

    def presented_keys(self) -> tuple[HostKey, ...]:
        """Return the host key that a *key_only* process has received. Call this before :meth:`close`."""
        name = self.route.hops[-1].name
        return tuple(HostKey(name, key.type, key.base64) for key in read(self._known_hosts).keys(name))

    def close(self) -> None:
        """Close the connection. This may be called twice."""
        assert self._process.stdin is not None
        self._process.stdin.close()

    def _listen(self) -> None:
        process = self._process
        assert process.stdout is not None
        assert process.stderr is not None
        try:
            self._read_until_exit(process.stdout.fileno(), process.stderr.fileno())
        finally:
            self._end_dialog()
            self.ended.set()
            if not self.ready:
                self._on_result(self)
            process.stdout.close()
            process.stderr.close()
            # Until then, the directory must remain for presented_keys.
            if not (self._key_only and self.ready):
                self.close()
            process.wait()

    def _read_until_exit(self, log: int, errors: int) -> None:
        unfinished, exited = {log: b"", errors: b""}, False
        # Unlike the default selector, this one needs no free file descriptor.
        with selectors.PollSelector() as selector:
            for pipe in unfinished:
                selector.register(pipe, selectors.EVENT_READ)
            while not exited:
                prompts = []
                # Standard error first: a proxy's last message is written before ssh exits.
                for pipe in sorted((key.fd for key, _ in selector.select()), key=lambda pipe: pipe == log):
                    data = os.read(pipe, 1 << 16)
                    if not data:
                        selector.unregister(pipe)
                        exited |= pipe == log
                    *lines, unfinished[pipe] = (unfinished[pipe] + (data or b"\n")).split(b"\n")
                    for line in (raw_line.decode(errors="replace").strip() for raw_line in lines):
                        if pipe == errors and self._dialog and line.startswith(self._dialog.mark):
                            prompts.append("".join(filter(str.isprintable, line.removeprefix(self._dialog.mark))))
                        elif pipe == errors:
                            self.log.add_proxy_line("".join(filter(str.isprintable, line)))
                        elif line == EXITED:
                            exited = True
                        else:
                            self._process_line(line)
                # The log has been read up to here, so it shows whether the node or a proxy is prompting.
                for prompt in prompts:
                    self._answer(prompt)

    def _answer(self, prompt: str) -> None:
        assert self._dialog is not None
        by_node = self.log.stage is LoginStage.LOGIN
        if by_node and not self._is_key_pinned():
            self._untrusted = True
            self.close()
        else:
            self._dialog.submit(prompt, by_node=by_node)

    def _end_dialog(self) -> None:
        if self._dialog:
            self._dialog.end(logged_in=self.ready)

    def _is_key_pinned(self) -> bool:
        """Check the host key again, in case a setting that is unknown today has made ssh accept another key."""
        return self._fingerprints is None or self.log.fingerprint in self._fingerprints

    def _process_line(self, line: str) -> None:
        if self.ready:
            if sent := _SENT_COMMAND.match(line):
                self.sent_marks.add(sent[1].encode())
            return
        self.log.add_line(line)
        if self._untrusted or not (self.log.stage is LoginStage.LOGIN if self._key_only else self.log.logged_in):
            return
        if not (self._key_only or self._is_key_pinned()):
            self._untrusted = True
            self.close()
            return
        self.ready = True
        self._end_dialog()
        self._on_result(self)


def _pins(hop: Hop, known: KnownHosts) -> tuple[HostKey, ...]:
    vouched = (HostKey(hop.name, kind, blob) for kind, _, blob in (key.partition(" ") for key in hop.host_keys))
    return (*known.keys(hop.name), *vouched)


def _known_hosts_text(hops: tuple[Hop, ...], known: KnownHosts) -> str:
    return "".join(
        f"{'@revoked ' if known.revoked(hop.name, key) else ''}{hop.name} {key.text}\n"
        for hop in hops
        for key in _pins(hop, known)
    )
