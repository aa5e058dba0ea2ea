"""``cluster.check`` warns unless every running guest would survive the loss of its node."""

import pytest

from pvefleet.core.inventory import Policy
from tests.support.drain_stage import make_drain_world
from tests.support.pasting import run_pasted_command
from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow


def check(site):
    """Return the exit code and the screen on one line."""
    return site.type("pvefleet cluster.check"), " ".join(site.screen_text.split())


@pytest.fixture
def site(tmp_path, request):
    with Site(tmp_path, lvm=getattr(request, "param", "") == "lvm").running() as site:
        yield site


@pytest.mark.parametrize("node", ["pve01", "pve02", "pve03"])
def test_a_backup_on_a_shared_storage_protects_a_guest_whichever_node_lists_it(site, node):
    site.add(Guest(100, "backup"), node, backup=True)

    assert check(site)[0] == 0, site.screen_text


@pytest.mark.parametrize("site", ["lvm"], indirect=True)
def test_the_last_line_backs_up_a_guest_that_cannot_be_replicated(site):
    site.add(Guest(100, "backup"), "pve02")

    code, screen = check(site)

    assert (code, "DRL-W-0009" in screen) == (4, True)
    assert site.last.endswith("vzdump 100 --storage pbs --remove 0")


def test_the_last_line_replicates_a_guest_on_zfs_and_ends_the_warning(site):
    site.add(Guest(100, "backup"), "pve02")
    assert check(site)[0] == 4

    assert site.type(site.last.removeprefix("next: ")) == 0
    site.replicate(100)

    assert check(site)[0] == 0, site.screen_text


def test_a_stopped_guest_without_a_copy_is_no_warning(site):
    site.add(Guest(100, "backup", should_run=False), "pve02")

    assert check(site)[0] == 0, site.screen_text


def test_a_waiver_for_one_guest_leaves_the_warning_for_the_other(site, tmp_path):
    for vmid in (100, 101):
        site.add(Guest(vmid, "backup"), "pve02")
    waivers = tmp_path / "waivers.toml"
    waivers.write_text(
        '[[waiver]]\ncode = "DRL-W-0009"\nsubject = "100"\nowner = "ops"\nreason = "test"\nexpires = 2099-01-01\n'
    )

    assert site.type(f"pvefleet cluster.check --waivers {waivers}") == 4
    assert " replication.create 101 " in site.last
    assert "1 waived finding" in site.screen_text


def test_the_status_advises_a_new_replica_after_a_failover_and_after_the_removal(site):
    site.add(Guest(100, "replica"), "pve03", ("pve02",))
    site.die("pve03")
    for change in ("guest.failover pve03", "cluster.remove pve03 --dead"):
        assert site.type(f"pvefleet {change} --off pve03=unplugged") == 0, site.screen_text
        site.type("pvefleet cluster.status")

        assert "replication.create 100 pve01" in site.screen_text


def codes(world):
    return {found.code for found in run_pasted_command(world, "fab cluster.check").findings if "-I-" not in found.code}


def with_local_guest():
    world = make_drain_world()
    world.vm(200, "pve01", "tags: scratch\nscsi0: local-zfs:vm-200-disk-0,size=4G\n", status="running")
    return world


def test_a_guest_that_needs_no_backup_needs_no_copy():
    world = with_local_guest()
    assert codes(world) == {"DRL-W-0009"}

    world.policy = Policy(backup_exempt="@tag-scratch")

    assert codes(world) == set()


@pytest.mark.parametrize("source", ["zfs-datasets", "backup-list"])
@pytest.mark.parametrize("answer", [(124, "", ""), (1, "", "failed")])
def test_an_unread_listing_is_neither_a_missing_copy_nor_ok(source, answer):
    world = with_local_guest()
    world["pve02"].overrides[source] = answer

    assert codes(world)
    assert "DRL-W-0009" not in codes(world)
