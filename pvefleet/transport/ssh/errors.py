"""Translate the exceptions of paramiko, sockets and the resolver into errors for the operator."""

from __future__ import annotations

import errno
import socket

from paramiko.common import OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
from paramiko.ssh_exception import AuthenticationException, ChannelException, IncompatiblePeer, SSHException

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import NodeError, Unreachable
from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.core.node import output_limit_error
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.local_failure import raise_if_local
from pvefleet.transport.ssh.connection import ConnectionDroppedError, HostKeyChangedError, HostKeyUnknownError
from pvefleet.transport.ssh.failures import (
    CONNECTION_REFUSED,
    JUMP_FAILED,
    JUMP_PROHIBITED,
    KEY_REJECTED,
    REVOKED_KEY_HINT,
    TIMEOUT_FAILURES,
    CommandErrors,
    LoginFailure,
    LoginStage,
    key_unknown,
)
from pvefleet.transport.ssh.identity import KeyFileError
from pvefleet.transport.ssh.runner import FloodError, LostError, NotRunError, OverdueError

_NO_ROUTE_ERRORS = (
    *(errno.ENETUNREACH, errno.ENETDOWN, errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.EADDRNOTAVAIL),
    *(errno.EACCES, errno.EPERM, errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT),
)
"""Errors that do not come from the node. macOS and BSD report EHOSTDOWN if a host does not answer ARP requests."""


def login_failure(error: BaseException, stage: LoginStage) -> LoginFailure:
    """Return the failure for a login attempt that raised *error* at *stage*. Raise LocalFailure for a local cause."""
    raise_if_local(error)
    match error:
        case KeyFileError():
            return LoginFailure(Reason.KEY_FILE, str(error), error.hint)
        case Unreachable():
            return LoginFailure(Reason.GATEWAY, f"SSH gateway {error.message}", error.advice)
        case HostKeyUnknownError():
            return key_unknown(error.known)
        case HostKeyChangedError():
            return _key_changed(error)
        case ConnectionDroppedError():
            return LoginFailure(Reason.CLOSED, "SSH connection was dropped")
        case socket.gaierror():
            return LoginFailure(Reason.NAME, f"cannot resolve the host name: {error.strerror}")
        case ConnectionRefusedError():
            return CONNECTION_REFUSED
        case ChannelException(code=code) if code == OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED:
            return JUMP_PROHIBITED
        case ChannelException():
            return JUMP_FAILED
        case TimeoutError() if stage <= LoginStage.CONNECTING:
            return TIMEOUT_FAILURES[LoginStage.CONNECTING]
        case OSError() if stage <= LoginStage.CONNECTING:
            return _no_route(error)
    if stage is LoginStage.LOGIN:
        return _refused_login(error)
    return _handshake_failure(error, stage)


def run_failure(command: CommandErrors, error: BaseException, *, dropped: bool) -> NodeError:
    """Return the error for a *command* that raised *error*. *dropped* says that the connection has been lost."""
    match error:
        case FloodError():
            return output_limit_error(command.node, command.program)
        case OverdueError(status=int(status)):
            return command.kept_open(status)
        case OverdueError():
            return command.unkillable() if error.alive else command.frozen()
        case NotRunError() if error.refused or not dropped:
            return command.no_session(str(error) if error.refused else "")
        case NotRunError() | ConnectionDroppedError():
            return command.lost_before()
    return command.lost(error.status if isinstance(error, LostError) else None)


def _key_changed(error: HostKeyChangedError) -> LoginFailure:
    known = error.known
    presented = f"SSH host key {error.presented.fingerprint} ({error.presented.type})"
    if error.revoked:
        return LoginFailure(Reason.HOST_KEY_CHANGED, f"{presented} is revoked in {known.path}", REVOKED_KEY_HINT)
    pinned = known.keys(error.presented.name)
    expected = ", ".join(f"{key.fingerprint} ({key.type}, line {key.line})" for key in pinned)
    hint = pvefleet_step(
        "another host may be using this address. If {node} was reinstalled, "
        f"remove line {pinned[0].line} of {known.path}, then run",
        TaskCall("-H {node} cluster.trust"),
    )
    return LoginFailure(Reason.HOST_KEY_CHANGED, f"{presented} does not match {expected} in {known.path}", hint)


def _no_route(error: OSError) -> LoginFailure:
    if error.errno in _NO_ROUTE_ERRORS:
        return LoginFailure(Reason.NO_ROUTE, f"cannot connect: {error.strerror}")
    if error.errno == errno.ETIMEDOUT:
        return TIMEOUT_FAILURES[LoginStage.CONNECTING]
    return LoginFailure(Reason.CLOSED, f"SSH connection was dropped: {error.strerror}")


def _handshake_failure(error: BaseException, stage: LoginStage) -> LoginFailure:
    if isinstance(error, IncompatiblePeer):
        return LoginFailure(Reason.CLOSED, f"incompatible SSH server: {error}")
    cause = error.__context__ if isinstance(error, SSHException) and error.__context__ else error
    if isinstance(cause, EOFError | ConnectionError):
        return LoginFailure(Reason.CLOSED, "SSH connection closed before authentication")
    return TIMEOUT_FAILURES[stage]


def _refused_login(error: BaseException) -> LoginFailure:
    text = str(error)
    if "No authentication methods" in text:
        hint = "set 'identity' in hosts.toml to a private key, or load a key with ssh-add"
        return LoginFailure(Reason.KEY_FILE, "no SSH private key found in hosts.toml, ssh-agent or ~/.ssh", hint)
    if isinstance(error, AuthenticationException) and "timeout" in text.lower():
        return TIMEOUT_FAILURES[LoginStage.LOGIN]
    if isinstance(error, AuthenticationException) and "saw EOF" not in text:
        return KEY_REJECTED
    return LoginFailure(Reason.CLOSED, "SSH connection closed during authentication")
