"""A lab with the agent, and with a VM and a container that write records under HA and replication."""

from __future__ import annotations

import re
from contextlib import contextmanager
from dataclasses import replace

from lab.scenes import shell
from pvefleet.facts.agent.guard import DIRECTORY, TAG
from tests.campaign.cluster import Cluster, log, new_cluster
from tests.campaign.history import HOME, Guest
from tests.support.waiting import wait_for_script, wait_until
from tests.system.conftest import Operator

NIGHTS = (
    ("power_cut", "death_during_replication"),
    ("crash_after_the_holds", "crash_during_the_salvage", "two_jobs"),
    ("failback", "pool_without_space", "failback_without_space"),
)
"""The methods of :class:`Nights`. Each starts from the morning after the one before it in its group."""
NIGHTS_WITH_REAL_TIMERS = ("quick_return", "lost_corosync")
_SECONDS = 400
_SLOW_RENAME = """\
mkdir -p /usr/local/sbin && cat >/usr/local/sbin/zfs <<'END' && chmod +x /usr/local/sbin/zfs
#!/bin/sh
/usr/sbin/zfs "$@" || exit
if [ "$1" = rename ]; then rm /usr/local/sbin/zfs; touch /run/renamed; sleep 600; fi
END
"""


@contextmanager
def new_site(directory, *, zfs, real_timers=False):
    with new_cluster(directory, zfs=zfs, ha=True, real_timers=real_timers) as cluster:
        yield Nights(cluster)


class Nights:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab, self.workstation = cluster, cluster.lab, Operator(cluster.lab.hosts_toml)
        self.replica, self.third = (name for name in self.lab.names if name != HOME)
        self.guests = [
            Guest(100, container=False, disks=2, thick=True, replicas=(self.replica,), ha=True),
            Guest(101, container=True, disks=1, thick=False, replicas=(self.replica,), ha=True),
        ]
        self.nodes, self.failed, self.kept = [HOME, self.replica], HOME, set()
        cluster.create(self.guests)
        self._install()

    def _install(self) -> None:
        result = self.workstation.fab("node.install", "--yes")
        assert result.exit == 0, result.out + result.err

    def turn_guard_off(self) -> None:
        text = self.lab.hosts_toml.read_text()
        self.lab.hosts_toml.write_text(text.replace("policy.", "policy.guard = false\npolicy.", 1))
        self._install()

    @property
    def home(self) -> str:
        return self.cluster.owner(self.guests[0])

    # The nights

    def power_cut(self) -> None:
        self._fail_and_recover()
        self._power_on()

    def death_during_replication(self) -> None:
        self.cluster.wait_for_writes(self.guests)
        self._stall_replication()
        self._fail_and_recover()
        owner = self.home
        wait_for_script(self.lab, owner, "! pgrep -f '[p]vesm import'", _SECONDS)
        assert "import-ended" in self.journal(owner)
        self.cluster.expire_dead_connections()
        self._power_on()

    def quick_return(self) -> None:
        self.cluster.wait_for_writes(self.guests)
        self.failed = self.home
        self.cluster.cut_power(self.failed)
        self._power_on()

    def failback(self) -> None:
        self._prefer(self.home)
        self.power_cut()
        self._wait_until_running_on(self.failed)
        self._prefer("")

    def lost_corosync(self) -> None:
        self.cluster.wait_for_writes(self.guests)
        self._stall_replication()
        self.failed, boots = self.home, self.cluster.running[self.home]
        shell(self.lab, self.failed, "systemctl stop corosync")
        wait_until(lambda: self.cluster.running.get(self.failed, boots) > boots, _SECONDS)
        self.cluster.note_power_loss(self.failed)
        self.cluster.wait_until_formed()

    def crash_after_the_holds(self) -> None:
        self._fail_and_recover()
        self.lab.start(self.failed)
        wait_for_script(self.lab, self.failed, f"grep -q protected {DIRECTORY}/held/100", _SECONDS)
        self.cluster.cut_power(self.failed)
        self._power_on()

    def crash_during_the_salvage(self) -> None:
        """The node dies after it has renamed the first of the VM's two disks."""
        shell(self.lab, self.home, _SLOW_RENAME)
        self.power_cut()
        wait_for_script(self.lab, self.failed, "test -e /run/renamed", _SECONDS)
        self.cluster.cut_power(self.failed)
        self._power_on()

    def pool_without_space(self) -> None:
        failed = self.fail_without_space()
        assert self.lost_records(on=failed) == set()
        status = self.workstation.status()
        assert "free space" in status.out, status.out
        self.cluster.wait_for_writes(self.guests)
        shell(self.lab, failed, "zfs destroy rpool/ballast")

    def failback_without_space(self) -> None:
        self._prefer(self.home)
        failed = self.fail_without_space()
        wait_until(lambda: self.journal(failed).count("failback-off") == len(self.guests), _SECONDS)
        self._wait_until_running_on(*(node for node in self.nodes if node != failed))
        shell(self.lab, failed, "zfs destroy rpool/ballast")
        self._wait_until_running_on(failed)
        self._prefer("")

    def two_jobs(self) -> None:
        for guest in self.guests:
            shell(self.lab, self.home, f"pvesr create-local-job {guest.vmid}-1 {self.third} --schedule yearly")
            wait_for_script(self.lab, self.home, f"pvesr run --id {guest.vmid}-1", _SECONDS)
        self.power_cut()

    # Their parts

    def fail_without_space(self) -> str:
        free = int(shell(self.lab, self.home, "zfs list -Hpo available rpool"))
        shell(self.lab, self.home, f"zfs create -o refreservation={free - 2**30} rpool/ballast")
        self.power_cut()
        script = f"[ $(grep -lx blocked {DIRECTORY}/held/* | wc -l) = {len(self.guests)} ]"
        wait_for_script(self.lab, self.failed, script, _SECONDS)
        for guest in self.guests:
            assert self.lab.exec(self.cluster.owner(guest), ["pvesr", "run", "--id", guest.jobs[0]])[0] != 0
        return self.failed

    def reboot_cleanly(self, node: str) -> None:
        boots = self.cluster.running[node]
        self.lab.exec(node, ["systemctl", "reboot"])
        wait_until(lambda: self.cluster.running.get(node, boots) > boots, _SECONDS)
        self.cluster.wait_until_formed()

    def _stall_replication(self) -> None:
        target = next(node for node in self.nodes if node != self.home)
        self.cluster.stall_replication([replace(self.guests[0], replicas=(target,))])

    def _prefer(self, node: str) -> None:
        nodes = ",".join(f"{name}:2" if name == node else name for name in self.nodes)
        for guest in self.guests:
            self.cluster.on_any_node(f"ha-manager rules set node-affinity replicas-{guest.vmid} --nodes {nodes}")

    def _fail_and_recover(self) -> None:
        self.cluster.wait_for_writes(self.guests)
        self.failed = self.home
        self.cluster.cut_power(self.failed)
        self._wait_until_running_on(*(node for node in self.nodes if node != self.failed))

    def _power_on(self) -> None:
        self.lab.start(self.failed)
        self.cluster.wait_until_formed()
        log(f"{self.failed} has returned")

    def _wait_until_running_on(self, node: str) -> None:
        for guest in self.guests:
            self.cluster.on_any_node(f"ha-manager status | grep -E '{guest.sid} .{node}, started'", _SECONDS)
        self.cluster.wait_for_writes(self.guests)

    # The morning

    def journal(self, node: str) -> list[str]:
        return shell(self.lab, node, f"cut -d ' ' -f 2 {DIRECTORY}/journal 2>/dev/null || :").split()

    def guard_snapshots(self, node: str) -> list[str]:
        return re.findall(rf"\S+@(?:{TAG}|recv)-\S+", shell(self.lab, node, "zfs list -H -o name -t snapshot"))

    def why(self) -> list[dict]:
        return self.workstation.fab("node.why", self.failed, "--json").document["boots"][0]["guests"]

    def wait_for_replicas(self) -> None:
        """Wait until the scheduler has replicated each guest to the failed node or from it. The jobs run yearly."""
        since = int(self.cluster.failed_at[self.failed])
        for guest in self.guests:
            newest = (
                f"zfs list -H -o name -t snapshot {guest.datasets[-1]} | sed -n 's/.*@__replicate_.*_\\(.*\\)__/\\1/p'"
            )
            wait_for_script(self.lab, self.failed, f"[ $({newest} | sort | tail -n 1) -gt {since} ]", _SECONDS)

    def lost_records(self, on: str = "") -> set:
        """Return the acknowledged records that are neither on a guest's disks, nor kept, nor on the old disks *on*."""
        written = self.cluster.writes()
        found = self.cluster.salvaged_records().union(*map(self.cluster.live_records, self.guests))
        return written - found - set(self.cluster.records(on, r"/(vm|subvol)-") if on else ())

    def check_morning(self) -> None:
        try:
            wait_for_script(self.lab, self.failed, f'[ -z "$(ls {DIRECTORY}/held)" ]', _SECONDS)
        finally:
            log(shell(self.lab, self.failed, f"journalctl -q -b -u {TAG} -u {TAG}-watch -n 40"))
        self.cluster.expire_dead_connections()
        kept = set(re.findall(r"\S+/salvage-\S+", shell(self.lab, self.failed, "zfs list -H -o name")))
        if new := kept - self.kept:
            self.wait_for_replicas()
        self._wait_until_running_on(r"\w+")
        for guest in self.guests:
            owner = self.cluster.owner(guest)
            for job in shell(self.lab, owner, f"grep -o '{guest.vmid}-[01]$' /etc/pve/replication.cfg").split():
                wait_for_script(self.lab, owner, f"pvesr run --id {job}", _SECONDS)
        log(f"morning: kept {sorted(new)}; journal of {self.failed}: {self.journal(self.failed)}")

        assert self.lost_records() == set()
        assert [name for node in self.lab.names for name in self.guard_snapshots(node)] == []
        status = self.workstation.status()
        assert all(name in status.out for name in new), status.out
        self.kept |= kept
