"""Seeded histories of ordinary changes, node failures, partitions and returns."""

from __future__ import annotations

import os
import tempfile
import traceback
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random

from tests.support.in_memory.call import UnknownCommand, Violation
from tests.support.update_stage import MINOR_UPGRADE
from tests.walk.changes import Changes, pick
from tests.walk.judge import Outcome, Verdict, judge, unrescued_guests
from tests.walk.site import Site

SHAPES = {
    "single": 12,  # a node dies, is rescued, returns
    "again": 9,  # a complete rescue and way back, and then a second one
    "flap": 6,  # the node returns before anybody acts, and dies again
    "early-return": 10,  # the node returns before anybody acts, and stays
    "home-again": 10,  # the returned node dies again after 0 to 2 commands of the way back
    "takeover": 10,  # the node that took the guests dies after 0 to 2 commands of the way back
    "mid-way-back": 8,  # a node dies during a native command of the way back
    "mid-planned": 4,  # a node dies during a native command of node.drain or node.reboot
    "rolling": 9,  # a node dies during an update or a reboot of all nodes
    "partition": 15,  # a node is isolated, and keeps running
    "two-dead": 7,  # two of three nodes die
}
_NODES_AND_QDEVICE = {(3, False): 68, (5, False): 8, (2, True): 12, (2, False): 12}
_ACTING = (
    r"^((qm|pct) (migrate|start)|pvesr (enable|schedule-now)|zfs rename|lvrename"
    r"|ha-manager (crm-command|migrate|relocate)|apt-get .*-y|systemctl .*reboot)\b"
)
_ROLLING = ("node.update", "node.reboot", "node.reboot --update")


@dataclass(frozen=True)
class Setting:
    """The shape of a history, and its cluster. With *moves_desk*, each turn runs on another workstation."""

    shape: str
    nodes: int
    qdevice: bool
    bmc: bool
    agent: bool
    lvm: bool
    moves_desk: bool
    guard: bool

    @classmethod
    def of_seed(cls, seed):
        random = Random(f"setting {seed}")
        shape, (nodes, qdevice) = pick(random, SHAPES), pick(random, _NODES_AND_QDEVICE)
        if shape == "two-dead" or (shape == "partition" and nodes == 2 and not qdevice):
            nodes, qdevice = 3, False
        bmc, agent, lvm, moves_desk, guard = (random.random() < share for share in (0.3, 0.4, 0.25, 0.3, 0.75))
        return cls(shape, nodes, qdevice, bmc, agent, lvm, moves_desk, agent and guard)

    def __str__(self):
        features = (name for name in ("qdevice", "bmc", "agent", "lvm", "guard") if getattr(self, name))
        return " ".join((self.shape, f"{self.nodes} nodes", *features))


@dataclass(frozen=True)
class History:
    seed: int
    setting: Setting
    verdict: Verdict
    screens: str

    def __str__(self):
        return f"{self.seed} [{self.setting}] {self.verdict}"


class Walk:
    """Plays one history. Each shape has a method of its name, which begins with the node *home* still running."""

    def __init__(self, seed, directory):
        self.random, self.setting = Random(f"walk {seed}"), Setting.of_seed(seed)
        features = {name: getattr(self.setting, name) for name in ("qdevice", "bmc", "agent", "lvm", "guard")}
        self.site = Site(directory, self.setting.nodes, **features)
        self.changes, self.unrescued = Changes(self.site, self.random, is_lvm=self.setting.lvm), []

    def play(self):
        site = self.site
        first = self.random.choice(site.up)
        for number in range(self.random.randint(1, 3)):
            self.changes.create(first if not number or self.chance(0.7) else self.random.choice(site.up))
        site.wait(self.random.choice((60.0, 400.0)))
        self.changes.make(2)
        site.wait(self.random.choice((30.0, 330.0)))
        getattr(self, self.setting.shape.replace("-", "_"))(self.victim())
        # A finding may be transient, so the operator looks again after the next round of replication.
        self.turn()
        site.wait(1000.0)
        site.ledger.audit("the last wait")
        self.turn()
        site.ledger.audit("the last turn")
        return judge(site.ledger, site.turns, site.waits, self.unrescued)

    # The shapes

    def single(self, home):
        self.site.die(home, self.delay())
        self.rescue()

    def again(self, home):
        self.single(home)
        self.turn()
        self.changes.make(2)
        self.single(self.victim())

    def flap(self, home):
        self.site.die(home, 30.0)
        self.site.come_back(home)
        self.single(home)

    def early_return(self, home):
        self.site.die(home, self.random.choice((30.0, 300.0, 1000.0)))
        self.site.come_back(home, self.delay())

    def home_again(self, home):
        self.single(home)
        self.turn(commands=self.random.randint(0, 2))
        self.single(home)

    def takeover(self, home):
        self.single(home)
        self.turn(commands=self.random.randint(0, 2))
        self.single(self.victim(other_than=home))

    def mid_way_back(self, home):
        self.single(home)
        with self.dying_meanwhile(home, 3):
            self.turn()
        if self.site.off:
            self.rescue()

    def mid_planned(self, home):
        self.interrupt(f"pvefleet node.{self.random.choice(('drain', 'reboot'))} {home}", home, 3)

    def rolling(self, home):
        nodes = self.site.model.nodes
        for node in nodes.values():
            node.packages.pending = node.packages.mirror = MINOR_UPGRADE
        task, _, option = self.random.choice(_ROLLING).partition(" ")
        self.interrupt(" ".join(("pvefleet", task, *nodes, *option.split())), home, len(nodes) + 2 * bool(option))

    def partition(self, home):
        self.site.may_switch_off = self.chance(0.6)
        self.site.isolate(home, self.delay(), is_reachable=self.chance(0.4))
        self.rescue()

    def two_dead(self, home):
        self.site.die(home, self.random.choice((0.0, 30.0, 300.0)))
        self.single(self.random.choice(self.site.up))

    # Their parts

    def chance(self, probability):
        return self.random.random() < probability

    def delay(self):
        """Return the seconds until the operator arrives."""
        return self.random.choice((60.0, 300.0, 1000.0))

    def victim(self, *, other_than=""):
        site = self.site
        owners = [node for node in site.model.owners.values() if node in site.up and node != other_than]
        return self.random.choice(owners or [node for node in site.up if node != other_than] or list(site.model.nodes))

    def turn(self, wish="", commands=None):
        site = self.site
        if self.setting.moves_desk:
            site.environment.variables["PVEFLEET_STATE"] = str(site.directory / f"state-{len(site.turns)}")
        site.turn(wish, commands=commands)

    def rescue(self):
        """The operator acts while nodes are missing. They return later, after further changes."""
        site = self.site
        self.turn()
        if not site.up:
            # The watchdog has reset the last node, and the operator waits for its boot.
            site.wait(300.0)
            self.turn()
        if waiting := unrescued_guests(site.ledger, off=site.off, up=site.up):
            site.wait(300.0)
            self.turn()
            self.unrescued += [vmid for vmid in site.down_guests() if vmid in waiting]
        self.changes.make(2)
        for node in sorted({*site.off, *site.outages.isolated}):
            site.come_back(node)

    def interrupt(self, wish, home, most):
        """Let a node die during planned work, or after it if the work has had too few acting commands."""
        with self.dying_meanwhile(home, most):
            self.turn(wish, commands=3)
        if self.site.off:
            self.rescue()
        else:
            self.single(home)

    @contextmanager
    def dying_meanwhile(self, other, most):
        """Cut the power at one of the first *most* acting commands: of the node that runs it, or of *other*."""
        site, left, is_own = self.site, self.random.randint(1, most), self.chance(0.5)

        def count(call):
            nonlocal left
            left -= 1
            if not left:
                site.budget = 0
                site.stage.call_later(0.5, lambda: site.cut(call.name if is_own else other))

        site.stage.before(_ACTING, count)
        yield
        left = -1
        site.wait(120.0)


def play(seed):
    """Play and judge the history of *seed*."""
    with tempfile.TemporaryDirectory(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None) as directory:
        walk = Walk(seed, Path(directory))
        try:
            with walk.site.running():
                verdict = walk.play()
        except (Exception, UnknownCommand, Violation) as error:
            walk.site.log.append(traceback.format_exc())
            verdict = Verdict(Outcome.ERROR, f"{type(error).__name__}: {error}".partition("\n")[0])
    return History(seed, walk.setting, verdict, "\n".join(walk.site.log))
