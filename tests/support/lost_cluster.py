"""A cluster for the runbook ``cluster-lost``, and what must be the same after it has been rebuilt."""

from __future__ import annotations

from lab.client import Lab
from lab.scenes import shell
from tests.support.variants import Guest, Variant

GUESTS = (
    Guest(200, "pve01", replica="pve02", ha=True, rule="pve01:2,pve02:1", onboot=False),
    Guest(201, "pve02", replica="pve03", container=True),
    Guest(202, "pve03"),
)
_OFFSITE = r"printf '\ndir: offsite\n\tpath /srv/shared/offsite\n\tcontent backup\n\tshared 1\n' >>/etc/pve/storage.cfg"
_JOB = r"vzdump: nightly\n\tenabled 1\n\tschedule yearly\n\tstorage offsite\n\tvmid 200,201,202\n"
# These backups precede the markers, so a restore of any but the newest backup fails the test.
VARIANT = Variant(
    {"guests": 0, "ha": False},
    GUESTS,
    setup=(
        f"pve01# mkdir -p /srv/shared/offsite && {_OFFSITE} && printf '{_JOB}' >/etc/pve/jobs.cfg",
        *(f"{guest.node}# vzdump {guest.vmid} --storage offsite" for guest in GUESTS),
    ),
)

_SETTINGS = """\
cd /etc/pve
sha256sum /etc/corosync/authkey pve-root-ca.pem
for file in ha/resources.cfg ha/rules.cfg replication.cfg jobs.cfg; do
  awk '/^[a-z]/ {section = $0} NF {$1 = $1; print FILENAME, section, $0}' "$file"
done
grep -H '^onboot: 1' local/*/*.conf
qm list | awk 'NR > 1 {print $1, $3}'
pct list | awk 'NR > 1 {print $1, $2}'
"""


def cluster_settings(lab: Lab) -> set[str]:
    """Return each node's view of the cluster's identity, HA and jobs, and the state of its guests."""
    return {f"{node}: {line}" for node in lab.names for line in shell(lab, node, _SETTINGS).splitlines()}
