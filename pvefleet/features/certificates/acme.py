"""``cluster.acme-register``, ``acme-plugin`` and ``acme-order``: obtain certificates from an ACME CA with ``pvenode``.

Accounts and plugins are cluster-wide, so any node with a writable /etc/pve can create them. A plugin's data (the DNS
provider's credentials) is piped into a file on tmpfs, which exists only while ``pvenode`` reads it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import detached, expected_findings
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Secrets, Traits
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.features.certificates import acme_checks as acme
from pvefleet.features.certificates import checks, custom_certificate
from pvefleet.features.certificates.sources.acme import ACME, AcmeFacts
from pvefleet.features.certificates.sources.certificates import CUSTOM_CERTIFICATE
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs import detached_tasks as tasks

_COMMAND_TIMEOUT = 120.0
_STEP_TIMEOUT = 10.0
_DATA = "the DNS plugin's API data"
_EAB = "the external account binding (EAB) key ID and key"
_ORDER_SECONDS = 900.0
"""Timeout of an order. By default, a DNS challenge alone waits 30 seconds for each domain."""
_TASK = "acme-order"

# pvenode has no options for EAB. The CA's metadata decides whether it prompts for the agreement, and for the binding.
_REGISTER_WITH_EAB = f"""\
set -u
meta=$(pvesh get /cluster/acme/meta --directory "$4" --output-format json </dev/null) || exit {REFUSED}
if ! printf %s "$meta" | grep -Eq '"externalAccountRequired": *(true|1)'; then
  echo "the CA does not require EAB, so the key would be ignored; check --directory, or omit --eab"
  exit {REFUSED}
fi
{{
  case $meta in *'"termsOfService"'*) echo y ;; esac
  cat
}} | pvenode acme account register "$@"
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
    """The node on which an account or a plugin is created."""

    node: str


def _choose_node(cluster: Cluster) -> AcmeNode:
    """Return the first node that can write /etc/pve and whose ACME files were read."""
    for node in cluster.responding_nodes:
        if cluster_health.is_pmxcfs_writable(cluster, node=node.name).met and node[ACME].is_read:
            return AcmeNode(node.name)
    raise Refused("no node has a writable /etc/pve and a readable ACME configuration")


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterAcmeAccount(Procedure[AcmeNode]):
    """Register an account with an ACME CA, and agree to its terms of service.

    Attributes:
        contact: an email address.
        eab: a file with the key ID and the key for external account binding, one per line; empty if not required.
    """

    name = "cluster.acme-register"
    traits = Traits(members_only=True, status_task="cluster.acme-status", next_task="cluster.acme-status")

    account: str
    contact: str
    directory: str
    eab: str = ""

    @property
    def summary(self) -> str:
        return f"register ACME account {self.account}"

    @property
    def secrets(self) -> Secrets:
        return {_EAB: self.eab} if self.eab else {}

    def premise(self, cluster: Cluster) -> AcmeNode:
        """Choose the node that registers the account. Refuse if the account name is taken."""
        chosen = _choose_node(cluster)
        accounts = cluster.node(chosen.node)[ACME].value.accounts
        if self.account in accounts:
            raise Refused(f"ACME account {self.account} already exists (directory: {accounts[self.account]})")
        return chosen

    def lanes(self, premise: AcmeNode) -> Iterator[Lane]:
        arguments = (self.account, self.contact, "--directory", self.directory)
        plain = ("pvenode", "acme", "account", "register", *arguments)
        if self.eab:
            argv = ("/bin/sh", "-c", _REGISTER_WITH_EAB, "pvefleet-acme", *arguments)
            note = " ".join(plain)
            act = Command(premise.node, argv, _COMMAND_TIMEOUT, note=note, may_refuse=True, stdin_prompt=_EAB)
        else:
            act = Command(premise.node, plain, _COMMAND_TIMEOUT, b"y\n", public_stdin=True)
        step = ActionStep(
            id=f"register/{self.account}",
            title=f"register ACME account {self.account} at {self.directory} and accept the CA's terms of service",
            gate=(partial(cluster_health.is_pmxcfs_writable, node=premise.node),),
            act=(act,),
            done=(partial(acme.has_account, node=premise.node, account=self.account, directory=self.directory),),
            timeout=_STEP_TIMEOUT,
            atomic=True,
        )
        yield Lane((step,))


@dataclass(frozen=True, slots=True, kw_only=True)
class AddAcmePlugin(Procedure[AcmeNode]):
    """Add an ACME plugin that validates domains with DNS challenges.

    Attributes:
        api: Proxmox VE's name for the DNS provider.
        data: the file on the workstation with the provider's settings, one ``KEY=VALUE`` per line.
        delay: seconds to wait for a DNS record to propagate.
    """

    name = "cluster.acme-plugin"
    traits = Traits(members_only=True, status_task="cluster.acme-status", next_task="cluster.acme-status")

    plugin: str
    api: str
    data: str
    delay: int = 30

    @property
    def summary(self) -> str:
        return f"add ACME plugin {self.plugin}"

    @property
    def secrets(self) -> Secrets:
        return {_DATA: self.data}

    def premise(self, cluster: Cluster) -> AcmeNode:
        """Choose the node that adds the plugin. Refuse if the plugin name is taken."""
        chosen = _choose_node(cluster)
        if acme.has_plugin(cluster, node=chosen.node, plugin=self.plugin).met:
            hint = suggest(TaskCall("cluster.acme-status"))
            raise Refused(f"ACME plugin {self.plugin} already exists", hint=hint)
        return chosen

    def lanes(self, premise: AcmeNode) -> Iterator[Lane]:
        gate = (partial(cluster_health.is_pmxcfs_writable, node=premise.node),)
        add = ("/bin/sh", "-c", _ADD, "pvefleet-acme", self.plugin, self.api, str(self.delay))
        note = f"pvenode acme plugin add dns {self.plugin} --api {self.api} --data FILE --validation-delay {self.delay}"
        step = ActionStep(
            id=f"plugin/{self.plugin}",
            title=f"add ACME plugin {self.plugin} for DNS challenges with the DNS API {self.api}",
            gate=gate,
            act=(Command(premise.node, add, _COMMAND_TIMEOUT, note=note, stdin_prompt=_DATA),),
            done=(partial(acme.has_plugin, node=premise.node, plugin=self.plugin),),
            timeout=_STEP_TIMEOUT,
            atomic=True,
            revert=Revert.on_undo(
                ActionStep(
                    id=f"no-plugin/{self.plugin}",
                    title=f"remove ACME plugin {self.plugin}",
                    gate=gate,
                    act=(
                        Command(premise.node, ("pvenode", "acme", "plugin", "remove", self.plugin), _COMMAND_TIMEOUT),
                    ),
                    done=(partial(acme.plugin_is_absent, node=premise.node, plugin=self.plugin),),
                    timeout=_STEP_TIMEOUT,
                )
            ),
        )
        yield Lane((step,))


@dataclass(frozen=True, slots=True)
class OrderPremise:
    """The premise of an ACME order.

    Attributes:
        settings: the node's current ACME settings.
        certificate: the fingerprint of the current custom certificate; empty if there is none.
    """

    settings: Mapping[str, str]
    certificate: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderCertificate(Procedure[OrderPremise]):
    """Order an ACME certificate for a node, and make its pveproxy serve the certificate.

    Attributes:
        account: the ACME account; empty keeps the node's configured account.
        domains: each domain with the plugin that validates it; empty keeps the node's configured domains.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    name = "cluster.acme-order"
    traits = Traits(keeps_backup=True, status_task="cluster.acme-status", next_task="cluster.certs")

    node: str
    account: str = ""
    domains: Mapping[str, str]
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"order an ACME certificate for {self.node}"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Warn about a production order for domains that have never been validated."""
        return acme.untested_order_findings(cluster, node=self.node, account=self.account, domains=self.domains)

    def premise(self, cluster: Cluster) -> OrderPremise:
        """Return the current settings and certificate. Refuse if no domain is given or configured."""
        config = cluster.node(self.node)[ACME].value
        if not self.domains and not config.domains:
            message = f"no ACME domain is configured for {self.node}; pass --domain NAME or --domain NAME=PLUGIN"
            raise Refused(message, hint=suggest(TaskCall("--help cluster.acme-order")))
        return OrderPremise(dict(config.settings), checks.certificate_fingerprint(cluster, self.node))

    def lanes(self, premise: OrderPremise) -> Iterator[Lane]:
        """Yield one lane, which configures the node and then orders the certificate."""
        wanted = self._settings(premise.settings)
        config = AcmeFacts(wanted)
        writable = partial(cluster_health.is_pmxcfs_writable, node=self.node)
        can_order = partial(acme.can_order, node=self.node, account=config.account, domains=config.domains)
        settings = ActionStep(
            id=f"settings/{self.node}",
            title=f"configure the ACME account and domains of {self.node}: {', '.join(wanted.values())}",
            gate=(writable, can_order),
            act=(_configure(self.node, premise.settings, wanted),),
            done=(partial(acme.has_acme_settings, node=self.node, settings=wanted),),
            timeout=_STEP_TIMEOUT,
            revert=Revert.on_undo(
                ActionStep(
                    id=f"settings-back/{self.node}",
                    title=f"restore the previous ACME settings of {self.node}",
                    gate=(writable,),
                    act=(_configure(self.node, wanted, premise.settings),),
                    done=(partial(acme.has_acme_settings, node=self.node, settings=premise.settings),),
                    timeout=_STEP_TIMEOUT,
                )
            ),
        )
        command = ("pvenode", "acme", "cert", "order", "--force", "1")
        order = ActionStep(
            id=f"order/{self.node}",
            title=f"order the ACME certificate and install it on {self.node}",
            gate=(writable, can_order, partial(tasks.is_not_running, node=self.node, task=_TASK)),
            act=(detached.start(self.node, _TASK, command, seconds=_ORDER_SECONDS),),
            done=(
                partial(
                    checks.certificate_was_replaced, node=self.node, path=CUSTOM_CERTIFICATE, since=premise.certificate
                ),
            ),
            settled=(
                partial(tasks.not_failed, node=self.node, task=_TASK),
                partial(checks.proxy_serves_certificate, node=self.node),
            ),
            timeout=_ORDER_SECONDS,
            expects=expected_findings.certificate_change(self.node),
            atomic=True,
            revert=Revert.on_undo(custom_certificate.restore_certificate_step(self.node, premise.certificate)),
        )
        yield Lane((settings, order))

    def _settings(self, current: Mapping[str, str]) -> dict[str, str]:
        """Return the settings that the order needs, in the format of ``pvenode config set``."""
        account = f"account={self.account or AcmeFacts(current).account}"
        if self.domains:
            return {"acme": account} | {
                f"acmedomain{number}": f"domain={domain},plugin={plugin}"
                for number, (domain, plugin) in enumerate(self.domains.items())
            }
        kept = {key: value for key, value in current.items() if key != "acme"}
        plain = [part for part in current.get("acme", "").split(",") if part.startswith("domains=")]
        return {"acme": ",".join([account, *plain])} | kept


def _configure(node: str, current: Mapping[str, str], wanted: Mapping[str, str]) -> Command:
    """Return the command that changes a node's settings from *current* to *wanted*."""
    arguments = [argument for key, value in wanted.items() for argument in (f"--{key}", value)]
    removed = ",".join(key for key in current if key not in wanted)
    return Command(node, ("pvenode", "config", "set", *arguments, *(("--delete", removed) if removed else ())), 30.0)
