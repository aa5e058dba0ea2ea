"""Follow the verbose output of the system's ``ssh``, to tell how far a login got and on whose side it failed."""

from __future__ import annotations

import re
from collections import deque
from dataclasses import replace

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.core.inventory import INTERACTIVE_TRANSPORT, Endpoint
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.ssh.failures import (
    CONNECTION_REFUSED,
    JUMP_FAILED,
    JUMP_PROHIBITED,
    KEY_REJECTED,
    REVOKED_KEY_HINT,
    TIMEOUT_FAILURES,
    LoginFailure,
    LoginStage,
)

_DEBUG = re.compile(r"debug\d: ")
_VERBOSE_PREFIXES = ("OpenSSH_", "Authenticated to ", "Transferred: ", "Bytes per second", "Killed by signal")
_HOST_KEY = re.compile(r"Server host (?:key|certificate): (\S+) (SHA256:[A-Za-z0-9+/]+)")
_STAGES = {
    "Executing proxy ": LoginStage.GATEWAY,
    "Connecting to ": LoginStage.CONNECTING,
    "Connection established": LoginStage.GREETING,
    "Remote protocol version": LoginStage.GREETING,
    "SSH2_MSG_NEWKEYS received": LoginStage.LOGIN,
}
_BEFORE_AGENT = ("SSH2_MSG_NEWKEYS received", "Next authentication method: publickey")
"""After one of these lines, depending on its version, ssh asks the agent for its keys."""
_BEFORE_SERVER = ("Will attempt key", "SSH2_MSG_SERVICE_ACCEPT", "Offering public key", "Trying private key")
"""After these lines, ssh waits for the server."""

_TEST_HINT = native_step("test the login without prompts", "ssh -v -o BatchMode=yes {node}", node="")
_AGENT_TIMEOUT = LoginFailure(
    Reason.KEY_FILE,
    "the login timed out, probably because the SSH agent or hardware token on this workstation did not respond",
    "unlock the agent and approve its request. To allow more time, pass --connect-timeout SECONDS",
)
_CANNOT_SIGN = LoginFailure(
    Reason.KEY_FILE,
    "ssh on this workstation could not sign with the key that the node accepts",
    "unlock the SSH agent and approve its request, or load an encrypted key with ssh-add",
)
_NO_KEY = LoginFailure(
    Reason.KEY_FILE,
    "ssh on this workstation has no key to offer",
    (
        manual_step("Start or unlock the SSH agent, or load a key with ssh-add"),
        replace(_TEST_HINT, text=f"Then {_TEST_HINT.text}"),
    ),
)
_PROMPTING = re.compile(r"Permission denied \([\w,-]*(password|keyboard-interactive)")
_ACCEPTS_PASSWORD = f'; to enter a password or code, set transport = "{INTERACTIVE_TRANSPORT}" in hosts.toml'
_WRONG_PASSWORD = LoginFailure(
    Reason.AUTH_REJECTED,
    "password or one-time code rejected (permission denied)",
    native_step("test the login", "ssh {node}", node=""),
)
_TOO_MANY_KEYS = LoginFailure(
    Reason.AUTH_REJECTED,
    "too many SSH keys were offered and rejected",
    "set IdentityFile and IdentitiesOnly for {node} in ~/.ssh/config",
)


class LoginLog:
    """The state of one ``ssh`` process, according to the lines that it has printed.

    Args:
        endpoint: the address of the node's sshd.
        has_pins: whether any host key is pinned for the node.
        through_peer: whether the route leads through a peer that is already logged in.

    Attributes:
        stage: how far the login has got.
        has_banner: whether the server's SSH banner has arrived.
        logged_in: whether the login has succeeded.
        fingerprint: of the host key that the server presented; empty before that.
    """

    def __init__(self, endpoint: Endpoint, *, has_pins: bool, through_peer: bool = False) -> None:
        self.stage = LoginStage.CONNECTING if through_peer else LoginStage.RESOLVING
        self.has_banner = False
        self.logged_in = False
        self.fingerprint = ""
        self._forward = re.compile(rf"channel_connect_stdio_fwd:? {re.escape(endpoint.host)}:{endpoint.port}\b")
        self._has_pins = has_pins
        self._proxied = through_peer
        self._errors: deque[str] = deque(maxlen=40)
        self._proxy_errors: deque[str] = deque(maxlen=40)
        self._waits_for_agent = False
        self._signing = False
        self._rejections = 0

    def add_line(self, line: str) -> None:
        """Process a line that ssh itself has logged."""
        if not _DEBUG.match(line):
            self._waits_for_agent &= not line.startswith("Authenticated ")
            if line and not line.startswith(_VERBOSE_PREFIXES):
                self._errors.append(line)
            return
        text = line.partition(": ")[2]
        self.stage = max((self.stage, *(stage for prefix, stage in _STAGES.items() if text.startswith(prefix))))
        self._proxied |= text.startswith("Executing proxy ")
        self.has_banner |= text.startswith("Remote protocol version")
        self.logged_in |= text.startswith("Entering interactive session")
        if host_key := _HOST_KEY.match(text):
            self.fingerprint = host_key[2]
        if text.startswith(_BEFORE_AGENT + _BEFORE_SERVER):
            self._waits_for_agent = text.startswith(_BEFORE_AGENT)
        if text.startswith("Server accepts key"):
            self._signing = True
            # A key file needs no help to sign, so a delay is then the server's.
            self._waits_for_agent = text.endswith((" agent", " token", " authenticator"))
        elif text.startswith("Authentications that can continue"):
            self._signing = False
            self._rejections += 1

    def add_proxy_line(self, line: str) -> None:
        """Process a line of standard error. If the proxy is another ``ssh``, it reports its own progress there."""
        if self._forward.search(line):
            self.stage = max(self.stage, LoginStage.CONNECTING)
        elif self.stage is LoginStage.CONNECTING and ("open confirm" in line or "master session id" in line):
            self.stage = LoginStage.GREETING
        elif line and not _DEBUG.match(line) and not line.startswith(_VERBOSE_PREFIXES):
            self._proxy_errors.append(line)

    def timeout_failure(self) -> LoginFailure:
        """Return the failure of a login that is still in progress at its deadline."""
        if self.stage is LoginStage.LOGIN and self._waits_for_agent:
            return _AGENT_TIMEOUT
        if self.stage is LoginStage.GATEWAY:
            # For example the URL at which the proxy waits for a single sign-on.
            detail = f": {self._proxy_errors[-1]}" if self._proxy_errors else ""
            return LoginFailure(Reason.GATEWAY, f"no response through the jump host or proxy{detail}", _TEST_HINT)
        return TIMEOUT_FAILURES[self.stage]

    def unanswered_prompt_failure(self) -> LoginFailure:
        """Return the failure of a login that was ended because the operator could not be asked."""
        by_node = self.stage is LoginStage.LOGIN
        return LoginFailure(
            Reason.AUTH_REJECTED if by_node else Reason.GATEWAY,
            f"the {'login' if by_node else 'jump host'} requires a password or one-time code, and none was entered",
            "run the command again on a terminal; pvefleet prompts only when a command starts",
        )

    def exit_failure(self, *, may_prompt: bool = False, answered: bool = False) -> LoginFailure:
        """Return the failure of a login whose ``ssh`` has exited, possibly after a prompt was *answered*."""
        errors = "\n".join(self._errors)
        last = (*self._proxy_errors, *self._errors, "")[-2:][0] or "ssh exited without a message"
        if self._proxied and self.stage <= LoginStage.CONNECTING:
            return self._proxy_failure()
        if self.stage is LoginStage.RESOLVING:
            if "Could not resolve" in errors:
                return LoginFailure(Reason.NAME, "cannot resolve the host name")
            return LoginFailure(Reason.NOT_TRIED, f"ssh failed on this host before connecting: {last}")
        if self.stage is LoginStage.CONNECTING:
            return _connect_failure(last, LoginFailure(Reason.NO_ROUTE, f"cannot connect: {last.rpartition(': ')[2]}"))
        if self.stage is LoginStage.GREETING:
            return self._handshake_failure(errors)
        if answered and ("Permission denied" in errors or "Too many authentication failures" in errors):
            return _WRONG_PASSWORD
        if "Too many authentication failures" in errors:
            return _TOO_MANY_KEYS
        if "Permission denied (" in errors:
            # The server's first rejection answers the method "none".
            failure = _CANNOT_SIGN if self._signing else _NO_KEY if self._rejections <= 1 else KEY_REJECTED
            could_prompt = not may_prompt and _PROMPTING.search(errors)
            return replace(failure, text=failure.text + _ACCEPTS_PASSWORD) if could_prompt else failure
        if "unix_listener" in errors or "ControlSocket" in errors or "muxserver_listen" in errors:
            return LoginFailure(Reason.NOT_TRIED, f"ssh could not create its control socket on this host: {last}")
        return LoginFailure(Reason.CLOSED, "SSH connection closed during authentication")

    def _handshake_failure(self, errors: str) -> LoginFailure:
        if "REVOKED HOST KEY" in errors or "revoked by file" in errors:
            return LoginFailure(Reason.HOST_KEY_CHANGED, "SSH host key is revoked", REVOKED_KEY_HINT)
        if "Host key verification failed" in errors:
            return self.untrusted_key_failure()
        if "timed out" in errors:
            return TIMEOUT_FAILURES[LoginStage.GREETING]
        if unsupported := re.search(r"no matching [\w ]+ found", errors):
            return LoginFailure(Reason.CLOSED, f"incompatible SSH server: {unsupported[0]}", _TEST_HINT)
        return LoginFailure(Reason.CLOSED, "SSH connection closed before authentication")

    def untrusted_key_failure(self) -> LoginFailure:
        """Return the failure for a server whose host key is not pinned."""
        if not self._has_pins:
            return LoginFailure(Reason.HOST_KEY_UNKNOWN, "its SSH host key is not trusted yet")
        return LoginFailure(
            Reason.HOST_KEY_CHANGED,
            f"SSH host key {self.fingerprint} does not match the trusted key",
            pvefleet_step(
                "another host may be using this address. If {node} was reinstalled",
                TaskCall("-H {node} cluster.trust"),
            ),
        )

    def _proxy_failure(self) -> LoginFailure:
        """Blame the node only if the last jump host was logged in and reports that it could not connect."""
        for line in self._proxy_errors if self.stage is LoginStage.CONNECTING else ():
            if "open failed: administratively prohibited" in line:
                return JUMP_PROHIBITED
            if "open failed: connect failed" in line or "Session open refused by peer" in line:
                return _connect_failure(line, JUMP_FAILED)
        details = [line for line in self._proxy_errors if not line.startswith(("kex_exchange", "Connection closed"))]
        detail = details[-1] if details else "it exited without a message"
        return LoginFailure(Reason.GATEWAY, f"cannot connect through the jump host or proxy: {detail}", _TEST_HINT)


def _connect_failure(line: str, otherwise: LoginFailure) -> LoginFailure:
    if "Connection refused" in line:
        return CONNECTION_REFUSED
    # Linux prints "Connection timed out", macOS and BSD "Operation timed out".
    return TIMEOUT_FAILURES[LoginStage.CONNECTING] if "timed out" in line else otherwise
