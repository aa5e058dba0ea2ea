"""A restore renumbers a guest's disks. If its node fails too, each old disk must return to its own option."""

from contextlib import contextmanager
from unittest.mock import patch

import pytest

from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.in_memory.state.storages import LOCAL_LVM
from tests.support.old_disks import assert_runs_on_old_disks, disks
from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow

LAYOUTS = {"swapped": {"scsi0": 1, "scsi1": 0}, "shifted": {"scsi0": 1, "scsi1": 2}, "alone": {"scsi0": 2}}


@contextmanager
def after_second_failure(directory, numbers, *, lvm, is_salvaged=False, before=lambda *_: None):
    """Restore the guest of pve03, and let its new node fail after pve03 has returned. Provide the old disks."""
    site, guest = Site(directory, lvm=lvm), Guest(100, "backup")
    with site.running():
        site.add(guest, "pve03")
        world, name = site.model, "local-lvm" if lvm else "local-zfs"
        volumes = world.plain_volumes if lvm else world.pools.volumes["pve03"]
        keys = [("pve03", f"{name}:vm-100-disk-{n}") if lvm else f"{DATA}/vm-100-disk-{n}" for n in range(3)]
        first = volumes.pop(keys[0])
        volumes |= {keys[number]: first if key == "scsi0" else Volume() for key, number in numbers.items()}
        if lvm:
            world.storage_contents["pve03"][LOCAL_LVM] = tuple(f"vm-100-disk-{n}" for n in numbers.values())
        lines = (f"{key}: {name}:vm-100-disk-{number},size=4G\n" for key, number in numbers.items())
        world.shared.confs[world.place(100)] = "name: vm100\nmemory: 512\n" + "".join(lines)
        site.back_up(100)
        site.wait(100.0)
        old = disks(site, "pve03")
        site.die("pve03")
        site.turn()
        second = world.owner(100)
        assert world.config(100).options["scsi0"].startswith(f"{name}:vm-100-disk-0")
        site.come_back("pve03")
        assert not is_salvaged or site.type("pvefleet guest.salvage pve03") == 0
        before(site, second)
        site.die(second)
        yield site, second, old


@pytest.mark.parametrize("is_salvaged", [False, True])
@pytest.mark.parametrize("lvm", [False, True])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_each_old_disk_returns_to_its_option(tmp_path, layout, lvm, is_salvaged):
    with after_second_failure(tmp_path, LAYOUTS[layout], lvm=lvm, is_salvaged=is_salvaged) as (site, second, old):
        site.turn()
        assert_runs_on_old_disks(site, old)
        site.come_back(second)
        assert (site.turn(), site.faults) == ("ok", []), "\n".join(site.log)


@pytest.mark.parametrize("lvm", [False, True])
@pytest.mark.parametrize("successes", [1, 3])
def test_a_swap_that_has_failed_midway_is_completed(tmp_path, lvm, successes):
    with after_second_failure(tmp_path, LAYOUTS["swapped"], lvm=lvm) as (site, second, old):
        renames = iter(range(99))

        def fail_next(_call):
            if next(renames) == successes - 1:
                site.stage.fail("^(zfs rename|lvrename) ", times=1)

        site.stage.after("^(zfs rename|lvrename) ", fail_next)
        assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled'") != 0
        assert not site.model.nodes_running(100)
        site.turn()
        assert_runs_on_old_disks(site, old)


@pytest.mark.parametrize("salvages", [False, True])
@pytest.mark.parametrize("lvm", [False, True])
def test_a_new_failover_after_an_abort_does_not_swap_the_disks_again(tmp_path, lvm, salvages):
    with after_second_failure(tmp_path, LAYOUTS["swapped"], lvm=lvm) as (site, second, old):
        for key, volume in old.items():
            volume.origin = f"old {key}"
        run_script = site.stage.run_script

        def fail_the_move(node, argv, text):
            return run_script(node, ["/bin/sh", "-c", "exit 1"] if "pvefleet-move" in text else argv, text)

        with patch.object(site.stage, "run_script", fail_the_move):
            assert site.type(f"pvefleet guest.failover {second} --off {second}='plug pulled'") != 0
        assert site.type("pvefleet run.clean --yes") == 0, site.screen_text
        assert site.model.owner(100) == second
        assert not salvages or site.type("pvefleet guest.salvage pve03") == 0, site.screen_text
        site.turn()
        assert list(site.model.nodes_running(100)) == ["pve03"], "\n".join(site.log)
        assert {key: volume.origin for key, volume in disks(site, "pve03").items()} == {
            key: f"old {key}" for key in old
        }


@pytest.mark.parametrize("allowed", ["pve03", "pve02"])
@pytest.mark.parametrize("lvm", [False, True])
def test_a_guest_that_ha_has_recovered_without_disks_gets_its_salvaged_disks(tmp_path, lvm, allowed):
    def manage(site, second):
        site.stage.run(second, "ha-manager add vm:100")
        site.model.node_affinity("keep-100", "vm:100", f"{second}:2,{allowed}", strict=True)
        site.guests[100].is_ha = True
        site.wait(60.0)

    with after_second_failure(tmp_path, LAYOUTS["swapped"], lvm=lvm, is_salvaged=True, before=manage) as (site, _, old):
        assert site.model.owner(100) == allowed
        site.stage.run(allowed, "ha-manager rules remove keep-100")
        site.turn()
        assert_runs_on_old_disks(site, old)
