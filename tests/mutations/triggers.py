"""The ordinary operations that make a mutation take effect. Their native exit status decides if there is a symptom."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Trigger:
    """A shell script that succeeds on a healthy lab.

    Attributes:
        on_source: run the script on the node that replicates to the mutated node.
    """

    script: str
    on_source: bool = False


def restart(unit: str) -> Trigger:
    return Trigger(f"restart {unit}")


def is_active(unit: str) -> Trigger:
    return Trigger(f"systemctl is-active {unit}")


COROSYNC = Trigger("restart corosync && await_all_votes 12")
PMXCFS = Trigger("restart pve-cluster && test -e /etc/pve/.members")
SSHD = restart("ssh")
API_PORT = Trigger("restart pveproxy && sleep 2 && systemctl show -p NRestarts pveproxy | grep -x NRestarts=0")
"""systemd restarts a pveproxy that cannot bind its port, so the unit is active again and again for a moment."""
VM_START = Trigger("qm stop $VM || true; qm start $VM")
CT_START = Trigger("pct stop $CT || true; pct start $CT")
REPLICATION_OUT = Trigger("pvesr run --id $CT-0")
REPLICATION_IN = Trigger("pvesr run --id $CT-0", on_source=True)
BACKUP = Trigger("vzdump $VM --storage local --compress zstd")
BACKUP_TO_SERVER = Trigger("vzdump $VM --storage vault")
