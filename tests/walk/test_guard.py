"""Nights in memory: what the guard decides, and what the reports say in the morning."""

import json

import pytest

from tests.support.in_memory.state.pools import GIB
from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow

HOME, PARTNER = "pve01", "pve02"


def night(site, *, should_run=True, prefers_home=False):
    site.add(Guest(100, "zfs", is_ha=True, should_run=should_run), HOME, (PARTNER,), prefers_home=prefers_home)
    site.wait(60.0)
    site.die(HOME)
    site.come_back(HOME, 2400.0)


def report(site, command):
    site.type(f"pvefleet {command} --json")
    return json.loads(site.screen_text)


def findings(site, command):
    return {finding["code"]: finding for finding in report(site, command)["findings"]}


def actions(site):
    return [line.split()[1] for line in site.guards.journals[HOME]]


@pytest.mark.parametrize("prefers_home", [False, True])
def test_the_guard_keeps_the_data_and_the_reports_say_where(tmp_path, prefers_home):
    with Site(tmp_path, agent=True, guard=True).running() as site:
        night(site, prefers_home=prefers_home)

        assert (site.faults, site.forgotten(), actions(site)) == ([], [], ["held", "kept"])
        assert site.model.nodes_running(100) == [HOME if prefers_home else PARTNER]
        status = findings(site, "cluster.status")
        assert site.code == 0, status
        assert "salvage-" in status["FOV-I-0045"]["evidence"][0]
        assert "zfs destroy -r rpool/data/salvage-" in status["FOV-I-0045"]["fix"]
        check = report(site, "cluster.check")
        assert "FOV-W-0044" not in [finding["code"] for finding in check["findings"]]
        texts = " | ".join(event["text"] for event in check["events"])
        assert texts.index("HA recovered vm:100") < texts.index("held the disks") < texts.index("kept the unrepl")


def test_without_the_guard_the_check_warns_of_the_loss_also_days_later(tmp_path):
    with Site(tmp_path).running() as site:
        night(site)
        assert site.ledger.unreported

        site.model[HOME].uptime += 3 * 86400

        assert "FOV-I-0042" not in findings(site, "cluster.status")
        assert findings(site, "cluster.check")["FOV-W-0044"]["subject"].startswith("100/")


def test_the_deletion_of_kept_disks_is_not_reported_as_a_loss(tmp_path):
    with Site(tmp_path, agent=True, guard=True).running() as site:
        night(site)
        volumes = site.model.pools.volumes[HOME]
        del volumes[next(name for name in volumes if "salvage-" in name)]

        assert not {"FOV-W-0044", "FOV-I-0045"} & findings(site, "cluster.check").keys()


def test_without_space_the_data_stays_held_and_the_failback_waits(tmp_path):
    with Site(tmp_path, agent=True, guard=True).running() as site:
        site.model.pools.free[HOME] = GIB
        night(site, prefers_home=True)

        assert (site.faults, actions(site)) == ([], ["held", "blocked", "failback-off"])
        assert "free space" in findings(site, "cluster.status")["FOV-W-0020"]["message"]
        site.type("pvefleet cluster.status")
        assert "guest.salvage" not in site.last

        site.model.pools.free[HOME] = 100 * GIB
        site.wait(2400.0)
        site.ledger.audit("the morning")

        assert (site.faults, site.forgotten(), site.model.nodes_running(100)) == ([], [], [HOME])


def test_a_guest_that_stays_on_its_node_keeps_no_snapshot(tmp_path):
    with Site(tmp_path, agent=True, guard=True).running() as site:
        site.add(Guest(100, "zfs"), HOME, (PARTNER,))
        site.die(HOME)
        site.come_back(HOME, 300.0)

        assert actions(site) == ["held", "released"]
        assert not [name for disk in site.ledger.volumes(100).values() for name in disk.names if "guard" in name]


@pytest.mark.parametrize(
    "source", ["zfs-datasets", "zfs-snapshots", "vmlist", "replication-cfg", "guest-configs", "ha-files"]
)
@pytest.mark.parametrize("node", [HOME, PARTNER])
def test_the_guard_releases_no_unsaved_data_while_a_source_times_out(tmp_path, source, node):
    with Site(tmp_path, agent=True, guard=True).running() as site:
        site.model[node].overrides[source] = (124, "", "")
        night(site)

        assert site.faults == []


def test_the_check_warns_if_replicated_ha_guests_have_no_guard(tmp_path):
    with Site(tmp_path).running() as site:
        site.add(Guest(100, "zfs", is_ha=True), HOME, (PARTNER,))
        assert "AGT-W-0008" not in findings(site, "cluster.check")

        site.model[PARTNER].outputs["guard"] = (0, "off\n", "")

        assert findings(site, "cluster.check")["AGT-W-0008"]["fix"].endswith(f"node.install {PARTNER}")


def test_the_report_of_a_failover_has_each_guest_with_its_downtime_and_its_loss(tmp_path):
    with Site(tmp_path).running() as site:
        site.add(Guest(100, "zfs"), HOME, (PARTNER,))
        site.wait(100.0)
        site.die(HOME)
        site.turn()

        (guest,) = report(site, "run.report")["guests"]

        assert (guest["vmid"], guest["recovered_by"], guest["node"]) == (100, "guest.failover", PARTNER)
        assert guest["fate"] == "on-node"
        assert guest["lost_seconds"] >= 100
        assert 290 <= guest["up_at"] - guest["down_at"] < 600


def test_the_guard_waits_for_a_run_that_holds_the_lease(tmp_path):
    with Site(tmp_path, agent=True, guard=True).running() as site:
        site.add(Guest(100, "zfs", is_ha=True), HOME, (PARTNER,))
        site.wait(60.0)
        site.die(HOME)
        leases = [site.stage.root / "nodes" / node / "pvefleet/lease" for node in site.model.nodes]
        for lease in leases:
            lease.parent.mkdir(parents=True, exist_ok=True)
            lease.write_text("20261118-120000-abcd\t1\tcolleague@desk\n")
        site.written_at.update(dict.fromkeys(site.model.nodes, site.stage.now))
        site.come_back(HOME, 400.0)

        assert (site.faults, actions(site)) == ([], ["held", "blocked"])

        for lease in leases:
            lease.unlink()
        site.wait(200.0)

        assert actions(site) == ["held", "blocked", "kept"]
