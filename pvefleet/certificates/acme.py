"""``cluster.acme-register``, ``acme-plugin`` and ``acme-order``: certificates of an ACME authority, by ``pvenode``.

Accounts and plugins are the cluster's: any node that writes /etc/pve makes them. A plugin's data, the passwords of a
DNS provider, goes through a pipe into a file of a memory file system, for as long as ``pvenode`` reads it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from pvefleet.certificates import acme_checks as acme
from pvefleet.certificates import checks, custom_certificate
from pvefleet.cluster import cluster_health
from pvefleet.cluster import detached_tasks as tasks
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command, Lane, Procedure, Step
from pvefleet.facts.acme import AcmeFacts
from pvefleet.facts.certificates import CUSTOM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section

_READS = frozenset({Section.ACME})
_SECONDS = 120.0
_WITHIN = 10.0
_DATA = "the DNS plugin's API data"
_EAB = "the external account binding (EAB) key ID and key"
_ORDER_SECONDS = 900.0
"""Proof by DNS alone waits for half a minute by default, and again for every domain."""
_TASK = "acme-order"

_REGISTER_BOUND = """\
set -u
agrees() {
  # An authority without terms is not asked about: its first question is for the key id.
  told=$(curl -fsS -m 20 "$1" 2>/dev/null </dev/null) && case $told in *termsOfService*) ;; *) return ;; esac
  echo y
}
{ agrees "$4"; cat; } | pvenode acme account register "$@"
"""
_ADD = f"""\
set -u
umask 077
file=$(mktemp /run/pvefleet-acme.XXXXXX) || exit {REFUSED}
trap 'rm -f "$file"' EXIT
trap 'exit 1' HUP INT TERM
cat >"$file"
pvenode acme plugin add dns "$1" --api "$2" --data "$file" --validation-delay "$3"
"""


@dataclass(frozen=True, slots=True)
class AcmeNode:
    """The node that makes an account or a plugin."""

    node: str


def _place(facts: ClusterFacts) -> AcmeNode:
    """Return the first node that can write /etc/pve and whose ACME files were read."""
    for node in facts.responding_nodes:
        if cluster_health.pmxcfs_writable(facts, node=node.name).met and acme.of(facts, node.name) is not None:
            return AcmeNode(node.name)
    raise Refused("no node has a writable /etc/pve and a readable ACME configuration")


@dataclass(frozen=True, slots=True, kw_only=True)
class Register(Procedure[AcmeNode]):
    """Register an account at an ACME authority, agreeing to its terms.

    Attributes:
        contact: a mail address.
        eab: a file with the key id and the key that some authorities ask for, a line each; empty without.
    """

    name: ClassVar[str] = "cluster.acme-register"
    reads: ClassVar[frozenset[Section]] = _READS
    members_alone: ClassVar[bool] = True
    premise_type: ClassVar[type[AcmeNode]] = AcmeNode
    status_command: ClassVar[str] = f"{PROGRAM} cluster.acme-status"

    account: str
    contact: str
    directory: str
    eab: str = ""

    @property
    def summary(self) -> str:
        """What it does."""
        return f"register ACME account {self.account}"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} cluster.acme-status"

    @property
    def secret_files(self) -> Mapping[str, str]:
        """The secret that a command needs, and the file it is in."""
        return {_EAB: self.eab} if self.eab else {}

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Yield nothing: what has to hold is a gate."""
        yield from ()

    def premise(self, facts: ClusterFacts) -> AcmeNode:
        """Return who registers; refuse a name that is taken."""
        place = _place(facts)
        found = acme.of(facts, place.node)
        if found and self.account in found.accounts:
            raise Refused(f"ACME account {self.account} already exists (directory: {found.accounts[self.account]})")
        return place

    def lanes(self, premise: AcmeNode) -> Iterator[Lane]:
        """Yield one lane."""
        words = (self.account, self.contact, "--directory", self.directory)
        plain = ("pvenode", "acme", "account", "register", *words)
        if self.eab:
            argv = ("/bin/sh", "-c", _REGISTER_BOUND, "pvefleet-acme", *words)
            act = Command(premise.node, argv, _SECONDS, note=" ".join(plain), stdin_prompt=_EAB)
        else:
            act = Command(premise.node, plain, _SECONDS, b"y\n")
        step = Step(
            id=f"register/{self.account}",
            title=f"register ACME account {self.account} at {self.directory} and accept the CA's terms of service",
            reads=_READS,
            gate=(partial(cluster_health.pmxcfs_writable, node=premise.node),),
            act=(act,),
            done=(partial(acme.has_account, node=premise.node, account=self.account, directory=self.directory),),
            timeout=_WITHIN,
            atomic=True,
        )
        yield Lane((step,))


@dataclass(frozen=True, slots=True, kw_only=True)
class AddPlugin(Procedure[AcmeNode]):
    """Add a way to prove domains by DNS.

    Attributes:
        api: the provider, as Proxmox VE names it.
        data: the file with the provider's settings on the workstation, ``KEY=VALUE`` a line.
        delay: seconds that a DNS record takes until everybody sees it.
    """

    name: ClassVar[str] = "cluster.acme-plugin"
    reads: ClassVar[frozenset[Section]] = _READS
    members_alone: ClassVar[bool] = True
    premise_type: ClassVar[type[AcmeNode]] = AcmeNode
    status_command: ClassVar[str] = f"{PROGRAM} cluster.acme-status"

    plugin: str
    api: str
    data: str
    delay: int = 30

    @property
    def summary(self) -> str:
        """What it does."""
        return f"add ACME plugin {self.plugin}"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} cluster.acme-status"

    @property
    def secret_files(self) -> Mapping[str, str]:
        """The secret that a command needs, and the file it is in."""
        return {_DATA: self.data}

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Yield nothing: what has to hold is a gate."""
        yield from ()

    def premise(self, facts: ClusterFacts) -> AcmeNode:
        """Return who adds it; refuse a name that is taken."""
        place = _place(facts)
        if acme.has_plugin(facts, node=place.node, plugin=self.plugin).met:
            hint = f"{PROGRAM} cluster.acme-status"
            raise Refused(f"ACME plugin {self.plugin} already exists", hint=hint)
        return place

    def lanes(self, premise: AcmeNode) -> Iterator[Lane]:
        """Yield one lane."""
        gate = (partial(cluster_health.pmxcfs_writable, node=premise.node),)
        add = ("/bin/sh", "-c", _ADD, "pvefleet-acme", self.plugin, self.api, str(self.delay))
        note = f"pvenode acme plugin add dns {self.plugin} --api {self.api} --data FILE --validation-delay {self.delay}"
        step = Step(
            id=f"plugin/{self.plugin}",
            title=f"add ACME plugin {self.plugin} for DNS challenges with the DNS API {self.api}",
            reads=_READS,
            gate=gate,
            act=(Command(premise.node, add, _SECONDS, note=note, stdin_prompt=_DATA),),
            done=(partial(acme.has_plugin, node=premise.node, plugin=self.plugin),),
            timeout=_WITHIN,
            atomic=True,
            undo=Step(
                id=f"no-plugin/{self.plugin}",
                title=f"remove ACME plugin {self.plugin}",
                reads=_READS,
                gate=gate,
                act=(Command(premise.node, ("pvenode", "acme", "plugin", "remove", self.plugin), _SECONDS),),
                done=(partial(acme.no_plugin, node=premise.node, plugin=self.plugin),),
                timeout=_WITHIN,
            ),
        )
        yield Lane((step,))


@dataclass(frozen=True, slots=True)
class Before:
    """What an order rests on.

    Attributes:
        settings: the node's settings for its orders.
        certificate: the fingerprint of the custom certificate that is there; empty for none.
    """

    settings: Mapping[str, str]
    certificate: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Order(Procedure[Before]):
    """Order a certificate for a node, and let its pveproxy serve it.

    Attributes:
        account: empty: the one that the node is set to already.
        domains: the names, each with the plugin that proves it; empty: what the node is set to already.
        accepted: the risks that were taken, as ``CODE:SUBJECT``.
    """

    name: ClassVar[str] = "cluster.acme-order"
    reads: ClassVar[frozenset[Section]] = frozenset({Section.ACME, Section.CERTIFICATES, Section.TASKS})
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Before]] = Before
    status_command: ClassVar[str] = f"{PROGRAM} cluster.acme-status"

    node: str
    account: str = ""
    domains: Mapping[str, str]
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return f"order an ACME certificate for {self.node}"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} cluster.certs"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the risk of an order that counts and was never tried."""
        found = acme.of(facts, self.node)
        if found is not None:
            account, domains = self.account or found.account, self.domains or found.domains
            yield from acme.untried(facts, node=self.node, account=account, domains=domains)

    def premise(self, facts: ClusterFacts) -> Before:
        """Return settings and certificate as they are; refuse where nothing says what to order."""
        found = acme.of(facts, self.node)
        if found is None:
            raise Refused(f"the ACME settings of {self.node} could not be read")
        if not self.domains and not found.domains:
            why = f"no ACME domain is configured for {self.node}; pass --domain NAME or --domain NAME=PLUGIN"
            raise Refused(why, hint=f"{PROGRAM} --help cluster.acme-order")
        return Before(dict(found.settings), custom_certificate.fingerprint_now(facts, self.node))

    def lanes(self, premise: Before) -> Iterator[Lane]:
        """Yield one lane: the settings, then the order."""
        wanted = self._settings(premise.settings)
        meant = AcmeFacts(wanted)
        writable = partial(cluster_health.pmxcfs_writable, node=self.node)
        possible = partial(acme.can_order, node=self.node, account=meant.account, domains=meant.domains)
        settings = Step(
            id=f"settings/{self.node}",
            title=f"configure the ACME account and domains of {self.node}: {', '.join(wanted.values())}",
            reads=_READS,
            gate=(writable, possible),
            act=(_configure(self.node, premise.settings, wanted),),
            done=(partial(acme.is_set, node=self.node, settings=wanted),),
            timeout=_WITHIN,
            undo=Step(
                id=f"settings-back/{self.node}",
                title=f"restore the previous ACME settings of {self.node}",
                reads=_READS,
                gate=(writable,),
                act=(_configure(self.node, wanted, premise.settings),),
                done=(partial(acme.is_set, node=self.node, settings=premise.settings),),
                timeout=_WITHIN,
            ),
        )
        command = ("pvenode", "acme", "cert", "order", "--force", "1")
        order = Step(
            id=f"order/{self.node}",
            title=f"order the ACME certificate and install it on {self.node}",
            reads=self.reads,
            gate=(writable, possible, partial(tasks.idle, node=self.node, task=_TASK)),
            act=(detached.start(self.node, _TASK, command, seconds=_ORDER_SECONDS),),
            done=(partial(checks.another, node=self.node, path=CUSTOM, since=premise.certificate),),
            settled=(
                partial(tasks.not_failed, node=self.node, task=_TASK),
                partial(checks.proxy_serves, node=self.node),
            ),
            timeout=_ORDER_SECONDS,
            atomic=True,
            undo=custom_certificate.put_back(self.node, premise.certificate),
        )
        yield Lane((settings, order))

    def _settings(self, now: Mapping[str, str]) -> dict[str, str]:
        """Return the settings that the order needs, as ``pvenode config set`` takes them."""
        account = f"account={self.account or AcmeFacts(now).account}"
        if self.domains:
            return {"acme": account} | {
                f"acmedomain{number}": f"domain={domain},plugin={plugin}"
                for number, (domain, plugin) in enumerate(self.domains.items())
            }
        kept = {key: value for key, value in now.items() if key != "acme"}
        plain = [part for part in now.get("acme", "").split(",") if part.startswith("domains=")]
        return {"acme": ",".join([account, *plain])} | kept


def _configure(node: str, now: Mapping[str, str], wanted: Mapping[str, str]) -> Command:
    """Return the command that brings a node's settings from *now* to *wanted*."""
    words = [word for key, value in wanted.items() for word in (f"--{key}", value)]
    gone = ",".join(key for key in now if key not in wanted)
    return Command(node, ("pvenode", "config", "set", *words, *(("--delete", gone) if gone else ())), 30.0)
