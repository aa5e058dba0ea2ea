"""The keys that the user's ssh configuration selects for a node with ``transport = "openssh"``."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.inventory import Inventory, NodeEntry
from pvefleet.transport.environment import current_environment
from pvefleet.transport.local import LocalNode
from pvefleet.transport.ssh import temporary_agent
from pvefleet.transport.ssh.identity import agent_keys, is_encrypted, public_key_of
from pvefleet.transport.ssh.known_hosts import KnownHosts
from pvefleet.transport.ssh.system_login import log_in
from pvefleet.transport.ssh.user_config import SshSettings, resolve_entry, ssh_settings

_AGENT_SECONDS = 5.0


def unlock_key_if_needed(entry: NodeEntry, inventory: Inventory, known: KnownHosts, seconds: float) -> None:
    """Prompt for a passphrase now if ``ssh`` would prompt for one. The masters run in the background and cannot."""
    if entry.openssh is None or entry.openssh.prompts:
        return
    if temporary_agent.is_started() or not current_environment().interactive or agent_keys():
        return
    settings = ssh_settings(entry.openssh)
    key_file = next(filter(is_encrypted, _key_files(entry, settings)), None)
    if key_file is None or settings.agent or not known.keys(entry.name):
        return
    # Another key may work, and on macOS ssh may find the passphrase in the keychain.
    try:
        log_in(resolve_entry(entry), inventory, known, seconds).close()
    except Unreachable as error:
        if error.reason is not UnreachableReason.HOST_KEY_CHANGED:
            temporary_agent.unlock(key_file)


def offered_public_keys(entry: NodeEntry) -> tuple[str, ...]:
    """Return the public keys that ``ssh`` may log in to the node with, each as its type and base64 text."""
    assert entry.openssh is not None
    settings, variables = ssh_settings(entry.openssh), dict(current_environment().variables)
    lines = [public_key_of(file.with_name(file.name.removesuffix(".pub"))) for file in _key_files(entry, settings)]
    if not settings.identities_only:
        if settings.agent:
            variables["SSH_AUTH_SOCK"] = variables.get(settings.agent.strip("${}"), settings.agent)
        try:
            listed = LocalNode("this workstation", variables).run(("ssh-add", "-L"), timeout=_AGENT_SECONDS)
            lines += listed.text.splitlines() if listed.exit == 0 else ()
        except NodeError:
            pass
    return tuple(dict.fromkeys(" ".join(line.split()[:2]) for line in lines if line))


def _key_files(entry: NodeEntry, settings: SshSettings) -> tuple[Path, ...]:
    return (entry.identity, *settings.key_files) if entry.identity else settings.key_files
