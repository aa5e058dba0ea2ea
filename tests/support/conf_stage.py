"""An in-memory cluster with local and cluster-wide corosync.conf files, systemd units and corosync reloads."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from parsers import corosync_conf
from pvefleet.core.node import CommandResult
from pvefleet.facts import fallback
from tests.support.corosync_texts import cmap_text, read_conf
from tests.support.stage import Stage
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_SYSTEMCTL = """\
#!/bin/sh
units=$STAGE_NODE/units
[ -d "$units" ] || mkdir "$units"
verb= names= code=0
for word in "$@"; do
  case $word in -*) ;; *) if [ -z "$verb" ]; then verb=$word; else names="$names $word"; fi ;; esac
done
for name in $names; do
  case $verb in
  start) : >"$units/$name" ;;
  stop) rm -f "$units/$name" ;;
  is-active)
    if [ -e "$units/$name" ]; then word=active; else word=inactive; fi
    case $* in *--quiet*) ;; *) echo $word ;; esac
    [ $word = active ] || code=3 ;;
  esac
done
exit $code
"""


@dataclass
class ConfStage(Stage):
    """An in-memory cluster with corosync.conf files. On the *broken* nodes, corosync rejects every configuration."""

    broken: tuple[str, ...] = ()
    _fallback_cache: dict[str, tuple[object, str]] = field(default_factory=dict)
    _running_conf: str = ""
    _previous_conf: str = ""

    def __post_init__(self) -> None:
        """Write the files of a healthy cluster."""
        Stage.__post_init__(self)
        shims = self.root / "shims"
        (shims / "systemctl").write_text(_SYSTEMCTL)
        (shims / "corosync").write_text(
            '#!/bin/sh\n[ ! -e "$STAGE_NODE/refuses" ] || { echo "parse error" >&2; exit 8; }\n'
        )
        (shims / "corosync").chmod(0o755)
        self.record.parent.mkdir()
        first = next(iter(self.world.nodes.values()))
        text = self.world.generate_conf(first.record_version)
        self.record.write_text(text)
        self._running_conf = self._previous_conf = text
        for name in self.world.nodes:
            for directory in ("corosync", "systemd", "pvefleet"):
                (self.node(name) / directory).mkdir(parents=True)
            if name not in self.world.standalone_nodes:
                self.own(name).write_text(text)
            if name in self.broken:
                (self.node(name) / "refuses").touch()
        self.update_world()

    @property
    def record(self) -> Path:
        """The file that stands in for /etc/pve/corosync.conf."""
        return self.root / "pve" / "corosync.conf"

    def node(self, name: str) -> Path:
        """Return the directory that holds a node's local files."""
        return self.root / "nodes" / name

    def own(self, name: str) -> Path:
        """Return the file that stands in for a node's /etc/corosync/corosync.conf."""
        return self.node(name) / "corosync" / "corosync.conf"

    def leftover_files(self) -> list[str]:
        """Return the files that fallbacks, edits and locks have left behind."""
        paths = [*self.root.glob("nodes/*/systemd/*"), *self.root.glob("nodes/*/pvefleet/fallback*")]
        paths += [
            *self.root.glob("nodes/*/units/*"),
            *self.root.glob("pve/corosync.conf.*"),
            *self.root.glob("locks/*"),
        ]
        return sorted(str(path.relative_to(self.root)) for path in paths)

    def local(self, name: str, text: str) -> str:
        """Return the shell *text* with the real paths replaced by the stand-ins of the node *name*."""
        text = text.replace("/etc/systemd/system", str(self.node(name) / "systemd"))
        text = text.replace("/etc/pve/corosync.conf", str(self.record))
        return text.replace("/etc/corosync", str(self.node(name) / "corosync"))

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node. If it changes the cluster's corosync.conf, distribute the file and reload."""
        before, command_count = self.record.read_text(), len(self.commands_run)
        result = Stage.run_script(self, name, argv, self.local(name, text))
        after = self.record.read_text()
        if after != before:
            for other in self.world.nodelist:
                if self.own(other.name).exists():
                    self.own(other.name).write_text(after)
        if after != before or (name, "corosync-cfgtool -R") in self.commands_run[command_count:]:
            conf = read_conf(after)
            # After a change of the file, pmxcfs waits before it triggers the reload.
            self.call_later(0.2 if after == before else 1.0, lambda: self._reloaded(conf.config_version, conf))
        # The script cannot have changed the units or the fallback of another node.
        self.update_world((name,))
        return result

    def _reloaded(self, version: int, conf: corosync_conf.CorosyncConf | None = None) -> None:
        """Make corosync run *version* on all nodes, with the links that *conf* defines."""
        for node in self.world.nodes.values():
            node.config_version = version
        if conf is not None:
            self._previous_conf, self._running_conf = self._running_conf, corosync_conf.serialise(conf)
            links = sorted({link for node in conf.nodes for link, _ in node.addresses})
            self.world.link_addresses = {
                link: {node.name or "": dict(node.addresses)[link] for node in conf.nodes} for link in links
            }
        self.update_world(())

    def _cmap(self) -> str:
        """Return the running cmap keys without the version. Derived link timers lag behind by one reload."""
        has_same_links = re.findall(r"ring._addr", self._previous_conf) == re.findall(r"ring._addr", self._running_conf)
        text = cmap_text(self._running_conf, lag=self._previous_conf if has_same_links else None)
        return "".join(f"{line}\n" for line in text.splitlines() if not line.startswith("totem.c"))

    def update_world(self, fallbacks: Collection[str] | None = None) -> None:
        """Update the cluster model from the files. Read the fallback state of the nodes *fallbacks*, or of all."""
        joined = "".join(
            f"runtime.members.{member.nodeid}.config_version (u64) = {member.config_version}\n"
            f"runtime.members.{member.nodeid}.status (str) = joined\n"
            for member in self.world.nodelist
        )
        running = self._cmap()
        for name, node in self.world.nodes.items():
            if not self.own(name).exists():
                continue
            cmap = self.world._cmap(node)[1] + running
            node.overrides |= {
                "conf-local": (0, self.own(name).read_text(), ""),
                "conf-cluster": (0, self.record.read_text(), ""),
                "cmap": (0, cmap + joined, ""),
            }
            if fallbacks is None or name in fallbacks:
                # Most scripts do not change the fallback, and reading its state costs as much as running a script.
                files = self._files(name)
                if self._fallback_cache.get(name, (None,))[0] != files:
                    self._fallback_cache[name] = (files, self._fallback(name))
                node.overrides["fallback"] = (0, self._fallback_cache[name][1], "")

    def _files(self, name: str) -> dict[Path, bytes]:
        """Return the content of all files that make up a node's fallback and its packet filter."""
        patterns = ("pvefleet/fallback*", "systemd", "units", "table")
        directories = (match for pattern in patterns for match in self.node(name).glob(pattern))
        paths = (path for directory in directories for path in (directory, *directory.rglob("*")))
        return {path: path.read_bytes() if path.is_file() else b"" for path in paths}

    def _fallback(self, name: str) -> str:
        shell = self.local(name, fallback.SOURCES[0].shell)
        shell = shell.replace("/var/lib/pvefleet", str(self.node(name) / "pvefleet"))
        environment = self.environment(name) | {"PATH": f"{self.root / 'shims'}:/usr/sbin:/usr/bin:/sbin:/bin"}
        result = subprocess.run(
            ["/bin/sh", "-c", shell], capture_output=True, env=environment, timeout=HANG_TIMEOUT_SECONDS, check=False
        )
        return result.stdout.decode()
