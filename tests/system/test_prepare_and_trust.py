"""Tests for the changes, verifications, refusals and reverts of node.prepare and cluster.trust against real sshd."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from pvefleet.features.access.prepare.local_key import DROP_IN, KEYS, REVERT_UNIT
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]


@pytest.fixture
def bare(operator: Operator, lab: Lab) -> Iterator[Operator]:
    """An operator whose nodes have the default sshd configuration of Proxmox VE, which is restored after the test."""
    yield operator
    for name in ("pve01", "pve02"):
        lab.exec(name, ["systemctl", "stop", f"{REVERT_UNIT}.timer"])
        lab.exec(name, ["sh", "-c", "rm -rf /etc/ssh/pvefleet /etc/ssh/sshd_config.d/*pvefleet*"])
        lab.exec(name, ["systemctl", "reload", "ssh"])


def sshd_files(lab: Lab, name: str) -> list[str]:
    text = lab.exec(name, ["sshd", "-T", "-C", "user=root,host=localhost,addr=127.0.0.1"])[1].decode()
    return next(line for line in text.splitlines() if line.startswith("authorizedkeysfile ")).split()[1:]


def exists(lab: Lab, name: str, path: str) -> bool:
    return lab.exec(name, ["test", "-e", path])[0] == 0


def test_node_prepare_with_plan_does_not_change_the_sshd_configuration(bare: Operator, lab: Lab) -> None:
    result = bare.fab("-H", "pve01", "node.prepare", "--plan", "--json")

    assert result.exit == 0
    assert result.node("pve01")["state"] == "would"
    assert result.document["planned"] is True
    assert not exists(lab, "pve01", DROP_IN)


def test_node_prepare_is_refused_without_a_terminal_unless_yes_is_given(bare: Operator, lab: Lab) -> None:
    result = bare.fab("-H", "pve01", "node.prepare")

    assert result.exit == 3
    assert "--yes" in result.err
    assert not exists(lab, "pve01", DROP_IN)


def test_node_prepare_installs_the_key_disarms_its_revert_timer_and_is_idempotent(bare: Operator, lab: Lab) -> None:
    result = bare.fab("-H", "pve01,pve02", "node.prepare", "--yes", "--json")

    assert result.exit == 0
    assert [row["state"] for row in result.document["nodes"]] == ["prepared", "prepared"]
    for name in ("pve01", "pve02"):
        assert sshd_files(lab, name) == [KEYS, ".ssh/authorized_keys", ".ssh/authorized_keys2"]
        key = lab.identity.with_name("id_ed25519.pub").read_text().split()[1]
        assert key in lab.exec(name, ["cat", KEYS.replace("%u", "root")])[1].decode()
        assert lab.exec(name, ["systemctl", "is-active", f"{REVERT_UNIT}.timer"])[0] != 0, "the revert is disarmed"

    again = bare.fab("-H", "pve01,pve02", "node.prepare", "--yes", "--json")
    assert [row["state"] for row in again.document["nodes"]] == ["already", "already"]


def test_node_prepare_does_not_authorize_the_key_for_other_users(bare: Operator, lab: Lab) -> None:
    assert bare.fab("-H", "pve01", "node.prepare", "--yes").exit == 0

    lab.exec("pve01", ["useradd", "-m", "guest1"])
    assert not exists(lab, "pve01", KEYS.replace("%u", "guest1"))


def test_node_prepare_refuses_an_invalid_sshd_configuration_before_any_change(bare: Operator, lab: Lab) -> None:
    lab.exec("pve01", ["sh", "-c", "echo 'NoSuchKeyword yes' >/etc/ssh/sshd_config.d/zz-broken-pvefleet-test.conf"])

    result = bare.fab("-H", "pve01", "node.prepare", "--yes", "--json")

    assert result.exit == 3
    assert result.node("pve01")["state"] == "refused"
    assert not exists(lab, "pve01", DROP_IN)


def test_node_prepare_is_reverted_when_another_sshd_drop_in_takes_precedence(bare: Operator, lab: Lab) -> None:
    stronger = "/etc/ssh/sshd_config.d/00-a-pvefleet-test.conf"
    lab.exec("pve01", ["sh", "-c", f"echo 'AuthorizedKeysFile .ssh/authorized_keys' >{stronger}"])

    result = bare.fab("-H", "pve01", "node.prepare", "--yes", "--json")

    assert result.exit == 3
    assert not exists(lab, "pve01", DROP_IN)
    assert "Include" in result.node("pve01")["note"]


def test_node_prepare_is_reverted_when_the_verification_login_fails(bare: Operator, lab: Lab) -> None:
    """A pending sshd setting takes effect with the reload and rejects every new login."""
    lab.exec("pve01", ["sh", "-c", "echo 'DenyUsers root' >/etc/ssh/sshd_config.d/51-pvefleet-test.conf"])

    result = bare.fab("-H", "pve01", "node.prepare", "--yes", "--json")

    assert result.exit == 20
    assert result.node("pve01")["state"] == "reverted"
    assert not exists(lab, "pve01", DROP_IN)


def test_trust_pins_a_host_key_only_if_the_given_fingerprint_matches(
    operator: Operator, lab: Lab, inventory: Path
) -> None:
    known = inventory.with_name("known_hosts")
    before = known.read_text()
    known.write_text(
        "# a comment that stays\n" + "".join(line for line in before.splitlines(True) if not line.startswith("pve02 "))
    )
    shown = lab.exec("pve02", ["ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub"])[1].decode().split()[1]
    new_operator = Operator(inventory)

    asked = new_operator.fab("-H", "pve02", "cluster.trust", "--json")
    assert asked.exit == 3, "nobody is there to be asked"
    assert asked.node("pve02")["fingerprint"] == shown

    wrong = new_operator.fab("-H", "pve02", "cluster.trust", "--fingerprint", "SHA256:AAAA", "--json")
    assert (wrong.exit, wrong.node("pve02")["state"]) == (3, "mismatch")
    assert "pve02 " not in known.read_text()

    added = new_operator.fab("-H", "pve02", "cluster.trust", "--fingerprint", shown, "--json")
    assert (added.exit, added.node("pve02")["state"]) == (0, "added")
    assert known.read_text().startswith("# a comment that stays\n")
    assert new_operator.status().exit == 0


def test_trust_never_replaces_a_pinned_host_key_that_has_changed(operator: Operator, inventory: Path) -> None:
    known = inventory.with_name("known_hosts")
    lines = {line.split()[0]: line.split(maxsplit=1)[1] for line in known.read_text().splitlines() if line.strip()}
    known.write_text(f"pve02 {lines['pve01']}\n")

    result = Operator(inventory).fab("-H", "pve02", "cluster.trust", "--yes", "--json")

    assert (result.exit, result.node("pve02")["state"]) == (3, "changed")
    assert known.read_text() == f"pve02 {lines['pve01']}\n"


def test_trust_reports_a_dead_node_as_unreachable(operator: Operator, lab: Lab, inventory: Path) -> None:
    lab.kill("pve02")

    result = Operator(inventory).fab("-H", "pve02", "cluster.trust", "--yes", "--json")

    assert (result.exit, result.node("pve02")["state"]) == (11, "unreachable")
