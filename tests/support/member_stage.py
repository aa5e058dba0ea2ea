"""An in-memory cluster from which nodes can be removed.

``pvecm delnode``, expected votes and the locks in /etc/pve behave as in the captures of real nodes. A reload sets the
expected votes to the sum of the nodelist. Without quorum, nothing in /etc/pve can be created or removed, including
locks. A ``delnode`` that loses quorum therefore leaves its lock behind, which blocks the next ``delnode``.
"""

from __future__ import annotations

import subprocess
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.node import CommandResult
from pvefleet.facts import mentions
from tests.support.conf_stage import ConfStage
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_QUORATE = """\
#!/bin/sh
pve=$STAGE_NODE/../../pve
quorate() { read -r there <"$pve/present" && read -r all <"$pve/expected" && [ "$there" -gt "$((all / 2))" ]; }
"""

_QUORUMTOOL = f"""\
{_QUORATE}
case $1 in
-s) quorate || exit 2 ;;
-e)
  echo "corosync-quorumtool $*" >>"$STAGE_ASKED"
  [ "$2" -ge "$(cat "$pve/present")" ] || exit 1
  echo "$2" >"$pve/expected" ;;
esac
"""

_PVECM = f"""\
{_QUORATE}
echo "pvecm $*" >>"$STAGE_ASKED"
quorate || {{ echo "cluster not ready - no quorum?" >&2; exit 255; }}
if [ "$1" = qdevice ]; then
  awk '
    /config_version:/ {{ sub($2, $2 + 1) }}
    /^  device \\{{/ {{ inside = 1 }}
    !inside {{ print }}
    /^  }}/ {{ inside = 0 }}
  ' "$pve/corosync.conf" >"$pve/corosync.conf.new"
  /bin/mv "$pve/corosync.conf.new" "$pve/corosync.conf"
  exit
fi
grep -q "name: $2\\$" "$pve/corosync.conf" ||
  {{ echo "Node/IP: $2 is not a known host of the cluster." >&2; exit 255; }}
lock=$pve/../locks/file-corosync_conf
/bin/mkdir "$lock" 2>/dev/null ||
  {{ echo "cfs-lock 'file-corosync_conf' error: got lock request timeout" >&2; exit 17; }}
awk -v gone="    name: $2" '
  /config_version:/ {{ sub($2, $2 + 1) }}
  /^  node \\{{/ {{ inside = 1; kept = 1; block = "" }}
  inside {{ block = block $0 "\\n"; if ($0 == gone) kept = 0 }}
  inside && /^  }}/ {{ inside = 0; if (kept) printf "%s", block; next }}
  inside {{ next }}
  {{ print }}
' "$pve/corosync.conf" >"$pve/corosync.conf.new"
/bin/mv "$pve/corosync.conf.new" "$pve/corosync.conf"
echo "$(($(grep -c "nodeid:" "$pve/corosync.conf") + $(grep -c "device {{" "$pve/corosync.conf")))" >"$pve/expected"
echo "Could not kill node (error = CS_ERR_NOT_EXIST)" >&2
echo "Killing node"
! quorate || /bin/rmdir "$lock"
"""

_WRITES = f"""\
{_QUORATE}
for path in "$@"; do :; done
case $path in */locks/*) quorate || {{ echo "$path: Permission denied" >&2; exit 1; }} ;; esac
exec /bin/{{name}} "$@"
"""

_STAT = f"""\
{_QUORATE}
for path in "$@"; do :; done
[ "$path" = /etc/pve/local ] || exec /usr/bin/stat "$@"
if quorate; then echo lrwxr-xr-x; else echo lr-xr-xr-x; fi
"""


_SSH = """\
#!/bin/sh
echo "ssh $*" >>"$STAGE_ASKED"
"""


@dataclass
class MemberStage(ConfStage):
    """A cluster whose nodes can be removed from the nodelist, and have directories and SSH keys in /etc/pve."""

    def __post_init__(self) -> None:
        """Create the shims and the files that mention the nodes, and set the expected votes."""
        ConfStage.__post_init__(self)
        texts = {"corosync-quorumtool": _QUORUMTOOL, "pvecm": _PVECM, "stat": _STAT, "ssh": _SSH}
        texts |= {name: _WRITES.replace("{name}", name) for name in ("mkdir", "rmdir")}
        for name, text in texts.items():
            path = self.root / "shims" / name
            path.write_text(text)
            path.chmod(0o755)
        for node in self.world.nodelist:
            for guest_directory, guests in (("qemu-server", node.vms), ("lxc", node.containers)):
                (self.node_directory(node.name) / guest_directory).mkdir(parents=True)
                for vmid in guests:
                    (self.node_directory(node.name) / guest_directory / f"{vmid}.conf").write_text("memory: 64\n")
        (self.pve / "priv").mkdir()
        self.keys.write_text("".join(f"ssh-rsa AAAA{name} root@{name}\n" for name in (*self.world.nodes, "office")))
        self.world.expected = self.world.expected or len(self.world.nodelist) + self._device_votes
        self.refresh_mentions()

    @property
    def pve(self) -> Path:
        """The directory that replaces /etc/pve."""
        return self.record.parent

    @property
    def keys(self) -> Path:
        """The cluster's authorized_keys file."""
        return self.pve / "priv" / "authorized_keys"

    @property
    def lock(self) -> bool:
        """Whether the Proxmox VE lock on corosync.conf exists."""
        return (self.root / "locks" / "file-corosync_conf").exists()

    @property
    def _device_votes(self) -> int:
        return self.world.device.votes if self.world.device else 0

    def node_directory(self, name: str) -> Path:
        """Return a node's directory in /etc/pve."""
        return self.pve / "nodes" / name

    def local(self, name: str, text: str) -> str:
        """Return the shell script *text* with its /etc/pve paths redirected to the test directory."""
        for part in ("nodes", "priv/authorized_keys", "priv/known_hosts"):
            text = text.replace(f"/etc/pve/{part}", str(self.pve / part))
        return ConfStage.local(self, name, text)

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Pass the present and expected votes to the shims, run the script, and read the expected votes back."""
        expected = self.pve / "expected"
        expected.write_text(f"{self.world.expected}\n")
        (self.pve / "present").write_text(f"{len(self.world.members(name)) + self._device_votes}\n")
        result = ConfStage.run_script(self, name, argv, text)
        self.world.expected = int(expected.read_text())
        if "pvefleet-tidy" in text:
            self.refresh_mentions()
        return result

    def refresh_mentions(self) -> None:
        """Update the ``mentions`` source of every node by running its real shell fragment."""
        shell = mentions.SOURCES[0].shell.replace("/etc/pve", str(self.pve))
        result = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=True)
        for node in self.world.nodes.values():
            node.overrides["mentions"] = (0, result.stdout.decode(), "")

    def update_world(self, fallbacks: Collection[str] | None = None) -> None:
        """Update the cluster model from the files. A node that never joined has no corosync.conf."""
        ConfStage.update_world(self, fallbacks)
        for node in self.world.nodes.values():
            if node.corosync == "absent":
                for source in ("conf-local", "conf-cluster"):
                    node.overrides[source] = (1, "", "cat: corosync.conf: No such file or directory")

    def _fallback(self, name: str) -> str:
        return "timer inactive\nservice inactive\n"
