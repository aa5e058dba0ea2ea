"""Tests that real corosync accepts the generated configurations, and that cluster.corosync reports their state."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from lab.client import Lab
from parsers import corosync_cfgtool_n, corosync_cmapctl, corosync_conf
from pvefleet.features.corosync.conf_edit import with_version
from pvefleet.features.corosync.link_edit import add_link, change_link, remove_link
from pvefleet.features.corosync.totem_keys import TOTEM_KEYS, parse_settings
from pvefleet.features.corosync.totem_plan import plan_totem
from pvefleet.model.quorum.timers import configured_timers, derive_timeouts, running_timers
from pvefleet.model.quorum.totem import Applies, ConfEdit
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

NODES = ("pve01", "pve02", "pve03")
REPLACE = "cat > /etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"


@dataclass(frozen=True)
class Corosync:
    """Reads the state of corosync on a lab, and changes its configuration through /etc/pve."""

    lab: Lab

    def output_of(self, node: str, *argv: str) -> str:
        """Return the standard output of a command on *node*."""
        return self.lab.exec(node, argv)[1].decode()

    def conf(self) -> corosync_conf.CorosyncConf:
        """Return the parsed /etc/pve/corosync.conf."""
        return corosync_conf.read(self.output_of("pve01", "cat", "/etc/pve/corosync.conf"))

    def cmap(self, node: str = "pve01") -> corosync_cmapctl.CmapDump:
        """Return the parsed output of corosync-cmapctl on *node*."""
        return corosync_cmapctl.read(self.output_of(node, "corosync-cmapctl"))

    def versions(self) -> set[int | None]:
        """Return the config_version values that the nodes are running."""
        return {self.cmap(node).int("totem.config_version") for node in NODES}

    def links(self) -> set[int]:
        """Return the numbers of the links that are connected between all pairs of nodes."""
        connected: list[set[int]] = []
        for node in NODES:
            peers = corosync_cfgtool_n.read(self.output_of(node, "corosync-cfgtool", "-n")).peers
            connected += [{link.number for link in peer.links if link.connected} for peer in peers]
        return set.intersection(*connected) if len(connected) == len(NODES) * (len(NODES) - 1) else set()

    def write(self, text: str) -> None:
        """Replace /etc/pve/corosync.conf with *text* by an atomic rename."""
        code, _, error = self.lab.exec("pve01", ["sh", "-c", REPLACE], stdin=text.encode())
        assert code == 0, error

    def apply(self, text: str) -> None:
        """Write *text*, and wait up to the reload timeout until every node runs the new version."""
        wanted = corosync_conf.read(text).config_version
        limit = derive_timeouts(configured_timers(self.conf())).reload
        self.write(text)
        assert wait_until(lambda: self.versions() == {wanted}, limit), self.versions()


def content(conf: corosync_conf.CorosyncConf) -> str:
    """Return the text of a configuration with its version set to 0, for comparisons."""
    return corosync_conf.serialise(with_version(conf, 0))


@pytest.fixture
def corosync(lab: Lab, operator: Operator) -> Iterator[Corosync]:
    """The lab's corosync. Its original configuration is restored after the test."""
    lab_corosync = Corosync(lab)
    before = lab_corosync.conf()
    yield lab_corosync
    now = lab_corosync.conf()
    # A test leaves the original links or a subset of them, so restoring never changes an address in place.
    lab_corosync.apply(corosync_conf.serialise(with_version(before, now.config_version + 1)))
    # The knet link timers take effect one reload late, so reload again.
    lab_corosync.apply(corosync_conf.serialise(with_version(before, now.config_version + 2)))


def addresses(network: int) -> dict[str, str]:
    return {name: f"10.{network}.0.{n}" for n, name in enumerate(NODES, 1)}


def test_timers_of_the_running_corosync_equal_those_computed_from_corosync_conf(corosync: Corosync) -> None:
    timers = running_timers(corosync.cmap())
    assert timers == configured_timers(corosync.conf())


def test_planned_token_change_takes_effect_and_its_revert_restores_the_old_value(
    corosync: Corosync, operator: Operator
) -> None:
    before = corosync.conf()
    plan = plan_totem(before, parse_settings(["token=2000", "token_coefficient=125", "link_mode=active"]), 3, False)
    assert plan.edit is not None

    corosync.apply(plan.edit.text)

    timers = running_timers(corosync.cmap("pve02"))
    assert timers is not None
    planned = configured_timers(corosync_conf.read(plan.edit.text))
    assert (timers.token, timers.consensus, timers.hold, timers.token_retransmit) == (
        planned.token,
        planned.consensus,
        planned.hold,
        planned.token_retransmit,
    )
    result = operator.fab("cluster.corosync", "--json")
    assert (result.exit, result.findings) == (0, [("TOT-I-0009", "lab")]), "knet's timers follow with the next reload"

    corosync.apply(plan.edit.revert)

    assert content(corosync.conf()) == content(before)
    timers = running_timers(corosync.cmap("pve02"))
    assert timers is not None
    assert timers.token == configured_timers(before).token


LIVE_SETTINGS = {
    "token": "1500",
    "token_warning": "80",
    "token_retransmit": "300",
    "token_retransmits_before_loss_const": "5",
    "hold": "200",
    "join": "60",
    "send_join": "10",
    "consensus": "2500",
    "merge": "250",
    "downcheck": "1100",
    "fail_recv_const": "3000",
    "seqno_unchanged_const": "40",
    "miss_count_const": "6",
    "window_size": "60",
    "max_messages": "20",
    "knet_pmtud_interval": "60",
}
"""A new value for each live totem setting that corosync reports at runtime in the same format."""


def test_every_live_totem_setting_takes_effect_after_one_corosync_reload(corosync: Corosync) -> None:
    different_format = {"token_coefficient", "block_unlisted_ips"}
    assert (
        set(LIVE_SETTINGS)
        == {name for name, key in TOTEM_KEYS.items() if key.applies is Applies.LIVE} - different_format
    )
    link = {"interface.1.knet_ping_timeout": "900", "interface.1.knet_ping_interval": "300"}
    wanted = parse_settings(
        [f"{key}={value}" for key, value in {**LIVE_SETTINGS, **link, "block_unlisted_ips": "no"}.items()]
    )
    plan = plan_totem(corosync.conf(), wanted, 3, False)
    assert plan.edit is not None

    corosync.apply(plan.edit.text)

    now = corosync.cmap("pve03")
    expected = {**LIVE_SETTINGS, **link, "block_unlisted_ips": "0"}
    assert {key: now.get(f"runtime.config.totem.{key}") for key in expected} == expected
    other = {
        key: now.get(f"runtime.config.totem.interface.0.{key}") for key in ("knet_ping_timeout", "knet_ping_interval")
    }
    assert other == {"knet_ping_timeout": "1500", "knet_ping_interval": "750"}, (
        "the link timers that are derived from the token timeout change one reload later"
    )


def test_totem_setting_that_needs_a_corosync_restart_is_reported_as_drift(
    corosync: Corosync, operator: Operator
) -> None:
    plan = plan_totem(corosync.conf(), parse_settings(["ip_version=ipv4"]), 3, False)
    assert plan.edit is not None

    corosync.apply(plan.edit.text)

    result = operator.fab("cluster.corosync", "--json")
    assert (result.exit, result.findings) == (4, [("DRF-W-0002", "lab")])
    assert [(row["key"], row["waits"]) for row in result.document["drift"]] == [("totem.ip_version", "restart")]


def apply_edits(corosync: Corosync, edits: tuple[ConfEdit, ...], after: tuple[set[int], ...]) -> None:
    """Apply the edits in order. After each edit, assert that the expected links are connected and quorum holds."""
    limit = derive_timeouts(configured_timers(corosync.conf())).link_return
    for edit, links in zip(edits, after, strict=True):
        corosync.apply(edit.text)
        assert wait_until(lambda links=links: corosync.links() == links, limit), (edit.what, corosync.links())  # type: ignore[misc]
        assert corosync.lab.exec("pve03", ["corosync-quorumtool", "-s"])[0] == 0


def assign_addresses(corosync: Corosync, network: int, device: str) -> None:
    for name, address in addresses(network).items():
        corosync.lab.exec(name, ["ip", "address", "add", f"{address}/24", "dev", device])


def test_corosync_link_can_be_added_and_removed_without_a_restart(corosync: Corosync) -> None:
    assign_addresses(corosync, 79, "eth0")
    start = corosync.conf()

    added = add_link(start, 2, addresses(79))
    apply_edits(corosync, added, ({0, 1, 2},))
    apply_edits(corosync, remove_link(corosync.conf(), 2), ({0, 1},))
    assert running_timers(corosync.cmap()) == configured_timers(corosync.conf()), "nothing of it is left"

    assert content(corosync.conf()) == content(start)


def test_link_addresses_change_by_removing_the_link_and_adding_it_again(corosync: Corosync) -> None:
    assign_addresses(corosync, 80, "eth1")
    start = corosync.conf()

    apply_edits(corosync, change_link(start, 1, addresses(80)), ({0}, {0, 1}))
    back = change_link(corosync.conf(), 1, addresses(78))
    apply_edits(corosync, back, ({0}, {0, 1}))

    assert content(corosync.conf()) == content(start)


def test_each_edit_of_a_link_address_change_can_be_reverted(corosync: Corosync) -> None:
    assign_addresses(corosync, 81, "eth1")
    start = corosync.conf()
    first, second = change_link(start, 1, addresses(81))

    corosync.apply(first.text)
    corosync.apply(first.revert)
    assert content(corosync.conf()) == content(start)

    first, second = change_link(corosync.conf(), 1, addresses(81))
    corosync.apply(first.text)
    corosync.apply(second.text)
    corosync.apply(second.revert)
    assert content(corosync.conf()) == content(corosync_conf.read(first.text))


def test_corosync_rejects_an_in_place_address_change_and_the_drift_is_reported(
    corosync: Corosync, operator: Operator
) -> None:
    """This rejection is the reason why change_link removes the link before it adds the new addresses."""
    before = corosync.conf()
    text = corosync_conf.serialise(with_version(before, before.config_version + 1)).replace(
        "10.78.0.1\n", "10.78.0.9\n"
    )
    corosync.write(text)

    def refused() -> bool:
        return corosync.cmap().int("config.reload_status") not in (None, 1)

    assert wait_until(refused, 10)
    result = operator.fab("cluster.corosync", "--json")
    assert {("DRF-W-0005", "lab"), ("DRF-W-0004", "lab")} <= set(result.findings)
    assert result.exit == 4
    assert corosync.versions() == {before.config_version}


def test_corosync_report_includes_every_node_when_the_cluster_has_no_quorum(operator: Operator, lab: Lab) -> None:
    lab.partition(["pve01"], ["pve02"], ["pve03"])
    operator.until(("QUO-E-0001", "lab"), ("QUO-E-0002", "lab"), others=True)

    result = operator.fab("cluster.corosync", "--json")

    assert result.exit == 5
    assert [row["running_version"] for row in result.document["copies"]] == [result.document["config_version"]] * 3
    assert all(row["same"] for row in result.document["copies"])
    assert result.document["drift"] == []


def test_corosync_report_of_a_healthy_cluster_has_no_findings_and_is_not_truncated(operator: Operator) -> None:
    result = operator.fab("cluster.corosync", "--json")
    assert (result.exit, result.findings) == (0, [])
    shown = operator.fab("cluster.corosync", COLUMNS="80")
    assert "…" not in shown.out
    assert shown.out.endswith("No problems found.\n")
