"""Keep SSH logins working without pmxcfs: store the operator's key in a local file that sshd reads first.

root's ``authorized_keys`` is a link into /etc/pve. If pmxcfs is stopped, the link is broken. If pmxcfs hangs, sshd
blocks on that file and never reaches the files listed after it, so the local file must come first. Its name contains
the user (``%u``), so that the key does not open every account.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from pvefleet.core.errors import NodeError
from pvefleet.core.node import Node
from pvefleet.core.node_runtime.revert_timer import ARM_REVERT_TIMER
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.remote_files import run_script
from pvefleet.features.access.prepare.report import PrepareRow, PrepareState

DROP_IN = "/etc/ssh/sshd_config.d/00-pvefleet.conf"
KEYS_DIR = "/etc/ssh/pvefleet"
KEYS = f"{KEYS_DIR}/authorized_keys.%u"
REVERT_UNIT = "pvefleet-prepare-revert"
REVERT_SECONDS = 120
"""The node reverts the change after this time, unless a second login has succeeded by then."""

_TIMEOUT = 20.0

_RESTORE = f"rm -f {DROP_IN}; [ ! -e {DROP_IN}.before ] || ln {DROP_IN}.before {DROP_IN}"
"""The previous file is kept, because both the timer and pvefleet may restore it."""

_INSPECT = """\
set -u
user=$1 key=$2
sshd -t 2>/dev/null || { echo broken; exit; }
line=$(sshd -T -C user="$user",host=localhost,addr=127.0.0.1 2>/dev/null | sed -n 's/^authorizedkeysfile //p')
[ -n "$line" ] || { echo unknown; exit; }
if grep -qsF "$key" "/etc/ssh/pvefleet/authorized_keys.$user"; then echo has-key; else echo no-key; fi
echo "$line"
"""

_APPLY = shell_script(
    __package__,
    "install_key.sh",
    ARM_REVERT_TIMER,
    KEYS_DIR=KEYS_DIR,
    KEYS=KEYS,
    DROP_IN=DROP_IN,
    RESTORE=_RESTORE,
    REVERT_UNIT=REVERT_UNIT,
    REVERT_SECONDS=REVERT_SECONDS,
)

_KEEP = f"""\
systemctl stop {REVERT_UNIT}.timer || exit 4
[ -e {DROP_IN} ] || exit 5
rm -f {DROP_IN}.before
"""

_REVERT = f"""\
set -u
systemctl stop {REVERT_UNIT}.timer >/dev/null 2>&1
{_RESTORE}
sshd -t && systemctl reload ssh
"""


@dataclass(frozen=True, slots=True)
class LoginFiles:
    """The files in which a node's sshd looks for a user's keys, and whether the local file contains the key.

    *refusal* is the reason why the node cannot be prepared, or empty.
    """

    node: str
    files: tuple[str, ...]
    has_key: bool
    refusal: str = ""

    @property
    def prepared(self) -> bool:
        """Whether the local file is listed first and contains the key."""
        return self.has_key and self.files[:1] == (KEYS,)

    @property
    def required_setting(self) -> str:
        """The required value of AuthorizedKeysFile."""
        return " ".join((KEYS, *(name for name in self.files if name != KEYS)))


def read_login_files(node: Node, *, user: str, key: str) -> LoginFiles:
    """Read the effective sshd settings of *node* with ``sshd -T``."""
    try:
        result = run_script(node, _INSPECT, user, key, timeout=_TIMEOUT)
    except NodeError as error:
        return LoginFiles(node.name, (), False, error.message)
    lines = result.text.splitlines()
    if lines[:1] == ["broken"]:
        return LoginFiles(node.name, (), False, f"the sshd configuration is invalid; check it on {node.name}: sshd -t")
    if len(lines) != 2 or lines[0] not in ("has-key", "no-key"):
        return LoginFiles(node.name, (), False, "could not read the AuthorizedKeysFile setting with sshd -T")
    return LoginFiles(node.name, tuple(lines[1].split()), lines[0] == "has-key")


def plan_row(settings: LoginFiles) -> PrepareRow:
    """Return the planned result for a node with the settings *settings*."""
    if settings.refusal:
        return PrepareRow(settings.node, PrepareState.REFUSED, settings.refusal)
    if settings.prepared:
        return PrepareRow(settings.node, PrepareState.ALREADY, f"sshd reads {KEYS} first")
    note = (
        f"install the key in {KEYS}, list that file first in {DROP_IN}, validate with sshd -t, "
        "start an automatic revert timer, reload sshd, test a new login"
    )
    return PrepareRow(settings.node, PrepareState.WOULD, note)


def prepare(node: Node, settings: LoginFiles, *, user: str, key: str, login_again: Callable[[], Node]) -> PrepareRow:
    """Install the key on one node, verify a second login, and only then cancel the node's automatic revert.

    The connection of *node* stays open throughout.
    """
    if settings.refusal or settings.prepared:
        return plan_row(settings)
    try:
        applied = node.run(
            ("/bin/sh", "-c", _APPLY, "pvefleet-prepare", user, settings.required_setting),
            timeout=_TIMEOUT,
            stdin=key.encode(),
        )
    except NodeError as error:
        note = f"{error.message}; the node reverts any change automatically within {REVERT_SECONDS} s"
        return PrepareRow(node.name, PrepareState.NEEDS_HANDS, note)
    if applied.exit != 0:
        reason = applied.error_text.strip() or f"exit status {applied.exit}"
        return PrepareRow(node.name, PrepareState.REFUSED, reason)
    failure = _second_login(login_again)
    if failure:
        return _revert(node, f"the test login failed: {failure}")
    if run_script(node, _KEEP, timeout=_TIMEOUT).exit != 0:
        return _revert(node, "could not cancel the automatic revert timer")
    return PrepareRow(node.name, PrepareState.PREPARED, "verified with a new SSH login")


def _second_login(login_again: Callable[[], Node]) -> str:
    new_connection = login_again()
    try:
        result = new_connection.run(("true",), timeout=5.0)
    except NodeError as error:
        return error.message
    finally:
        new_connection.close()
    return "" if result.exit == 0 else f"the test command exited with status {result.exit}"


def _revert(node: Node, reason: str) -> PrepareRow:
    try:
        result = run_script(node, _REVERT, timeout=_TIMEOUT)
    except NodeError as error:
        note = f"{reason}; the revert failed: {error.message}; the node reverts automatically within {REVERT_SECONDS} s"
        return PrepareRow(node.name, PrepareState.NEEDS_HANDS, note)
    if result.exit != 0:
        return PrepareRow(
            node.name, PrepareState.NEEDS_HANDS, f"{reason}; the revert failed: {result.error_text.strip()}"
        )
    return PrepareRow(node.name, PrepareState.REVERTED, reason)


def key_label(key: str) -> str:
    """Return the type of a public key with its comment, or else with its last characters."""
    kind, data, *comment = key.split(maxsplit=2)
    return f"{kind} {comment[0] if comment else data[-12:]}"
