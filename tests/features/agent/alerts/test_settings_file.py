"""alerts.toml, and how ``node.install`` copies it, the waivers and the objectives."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from pvefleet.cli.objectives import objectives_of, with_installed_objectives
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Policy
from pvefleet.features.agent.alerts.settings import (
    AlertSettings,
    Hook,
    HttpTarget,
    Mail,
    WebhookFormat,
    load_settings,
    serialize_settings,
)
from pvefleet.features.agent.alerts.settings_file import read_settings_file
from pvefleet.features.agent.install_command import AgentConfiguration, describe_configuration
from pvefleet.transport.environment import Environment
from tests.support.alert_receiver import CANARY
from tests.support.tls import write_self_signed

URL = f"https://chat.invalid/{CANARY}"
WEBHOOK = f'[webhook]\nurl = "{URL}"\n'


def read(directory: Path, text: str, clusters: tuple[str, ...] = ("prod",), mode: int = 0o600) -> AlertSettings | None:
    (file := directory / "alerts.toml").write_text(text)
    file.chmod(mode)
    return read_settings_file(file, "prod", clusters, Environment({"PING": f"{URL}/ping"}, False))


def test_serialized_alert_settings_keep_all_values_but_omit_the_private_key_in_cafile(tmp_path: Path) -> None:
    write_self_signed(tmp_path / "ca.pem")
    text = f"""
        [heartbeat]
        url = {{ env = "PING" }}
        {WEBHOOK}
        headers.Authorization = {{ command = ["/bin/echo", "Bearer {CANARY}"] }}
        cafile = "ca.pem"
        [command]
        run = ["/usr/bin/logger", "{CANARY}"]
        timeout_seconds = 30
        [prometheus]
        file = "/srv/pvefleet.prom"
    """
    settings = read(tmp_path, text)
    assert settings
    assert settings.webhook
    (stored := tmp_path / "settings.json").write_bytes(serialize_settings(settings))

    webhook = HttpTarget(URL, (("Authorization", f"Bearer {CANARY}"),), settings.webhook.ca_pem)
    hook = Hook(("/usr/bin/logger", CANARY), 30)
    assert load_settings(stored) == AlertSettings(HttpTarget(f"{URL}/ping"), webhook, hook, "/srv/pvefleet.prom")
    assert ("BEGIN CERTIFICATE" in webhook.ca_pem, "PRIVATE" in webhook.ca_pem) == (True, False)
    assert CANARY not in repr(settings)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('mail.to = " root "', AlertSettings(mail=Mail(("root",)))),
        (
            '[mail]\nto = ["root", "o\'neil+pve@example.net", "root"]\nfrom = "pve@example.net"\ntimeout_seconds = 5',
            AlertSettings(mail=Mail(("root", "o'neil+pve@example.net"), "pve@example.net", 5)),
        ),
        (f'{WEBHOOK}format = "Teams"', AlertSettings(webhook=HttpTarget(URL), webhook_format=WebhookFormat.TEAMS)),
        (
            f'{WEBHOOK}format = "telegram"\nchat_id = -100123',
            AlertSettings(webhook=HttpTarget(URL), webhook_format=WebhookFormat.TELEGRAM, chat_id="-100123"),
        ),
    ],
)
def test_alert_settings_with_mail_teams_or_telegram_are_stored_in_format_version_2(
    tmp_path: Path, text: str, expected: AlertSettings
) -> None:
    assert read(tmp_path, text) == expected
    (stored := tmp_path / "settings.json").write_bytes(serialize_settings(expected))

    assert (json.loads(stored.read_text())["format"], load_settings(stored)) == (2, expected)


def test_released_alert_settings_in_format_version_1_are_serialized_again_byte_for_byte() -> None:
    released = Path(__file__).parents[3] / "fixtures/released/d05f0d38/node/var/lib/pvefleet/alerts/settings.json"
    settings = load_settings(released)

    assert settings
    assert serialize_settings(settings) == released.read_bytes()


def test_install_plan_runs_no_command_from_alerts_toml(tmp_path: Path) -> None:
    (file := tmp_path / "alerts.toml").touch(0o600)
    file.write_text(f'heartbeat.url.command = ["touch", "{tmp_path}/ran"]')

    settings = read_settings_file(file, "prod", ("prod",), Environment({}, False), plan=True)

    assert settings
    assert (settings.channels, (tmp_path / "ran").exists()) == (("heartbeat",), False)


def test_alerts_are_disabled_by_enabled_false_but_not_by_a_missing_alerts_toml_or_cluster_table(tmp_path: Path) -> None:
    assert read_settings_file(tmp_path / "alerts.toml", "prod", ("prod",), Environment({}, False)) is None
    assert read(tmp_path, f'clusters.test.webhook.url = "{URL}"', ("prod", "test")) is None
    assert read(tmp_path, f"enabled = false\n{WEBHOOK}") == AlertSettings()


def test_alerts_toml_rejects_a_heartbeat_url_shared_by_several_clusters_but_accepts_one_per_cluster(
    tmp_path: Path,
) -> None:
    own = read(tmp_path, f'{WEBHOOK}[clusters.prod.heartbeat]\nurl = "{URL}/1"', ("prod", "test"))

    assert own == AlertSettings(HttpTarget(f"{URL}/1"), HttpTarget(URL))
    with pytest.raises(UsageError, match="heartbeat is shared by all clusters"):
        read(tmp_path, f'[heartbeat]\nurl = "{URL}"', ("prod", "test"))


def test_alerts_toml_that_other_users_can_read_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="other users can access"):
        read(tmp_path, WEBHOOK, mode=0o640)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "configures no alerts"),
        (f"[webhook]\nurl = {URL}", "line 2: invalid TOML"),
        (f"[webhook]\nurl = “{URL}”", "line 2: invalid TOML"),
        (f'[webhook]\n"{URL}" = 1\n"{URL}" = 2', "defined twice"),
        (f'[webhook]\n"{URL}" = 1', "line 2: webhook.*** is not a known key"),
        (f'webhook = "{URL}"', "webhook must be a table, written as [webhook]"),
        (f'[webhooks]\nurl = "{URL}"', "did you mean webhook?"),
        (f'[clusters.prd.webhook]\nurl = "{URL}"', "did you mean prod?"),
        ("[webhook]", "webhook.url is missing"),
        (f'[webhook]\nurl = "chat.invalid/{CANARY}"', "webhook.url is not a valid URL"),
        (f'[webhook]\nurl = "https://chat.invalid:{CANARY}/"', "webhook.url is not a valid URL"),
        (f'[webhook]\nurl = "{URL}\u200b"', "invisible character"),
        (f'[webhook]\nurl = {{ env = "{URL}" }}', "must be the name of an environment variable"),
        ('[webhook]\nurl = { env = "UNSET" }', "UNSET is not set"),
        (f'{WEBHOOK}headers.Authorization = "a\\n{CANARY}"', "must be one line"),
        (f'{WEBHOOK}headers."Authorization: {CANARY}" = ""', "invalid name"),
        (f'{WEBHOOK}cafile = "alerts.toml"', "has no certificate"),
        (f"{WEBHOOK}timeout_seconds = nan", "at most 30"),
        (f'[command]\nrun = "curl {URL}"', "must be a list"),
        (f'[command]\nrun = ["/usr/bin/curl {URL}"]', "absolute path"),
        ('[command]\nrun = ["/etc/pve/hook"]', "outside /etc/pve"),
        ('[prometheus]\nfile = "/etc/passwd"', "ends in .prom"),
        (f'{WEBHOOK}format = "{CANARY}"', "must be one of default, gotify, teams, telegram"),
        (f'{WEBHOOK}format = "telegram"', "webhook.chat_id is missing"),
        (f'{WEBHOOK}format = "telegram"\nchat_id = "123:{CANARY}"', "chat_id must be a number"),
        (f"{WEBHOOK}chat_id = 1", 'requires format = "telegram"'),
        ('[email]\nto = "root"', "did you mean mail?"),
        ("[mail]", "mail.to is missing"),
        ("mail.to = []", "mail.to is empty"),
        ("mail.to = [1]", "mail.to contains an invalid mail address"),
        ('mail.to = "a@example.net, b@example.net"', "each address in its own quotes"),
        ('mail.to = "-t"', "invalid mail address"),
        ('mail.to = "|/bin/true"', "invalid mail address"),
        ('mail.to = "root"\nmail.from = "root\\nBcc: x"', "mail.from contains an invalid mail address"),
    ],
)
def test_error_in_alerts_toml_names_the_cause_but_no_secret(tmp_path: Path, text: str, reason: str) -> None:
    with pytest.raises(UsageError) as raised:
        read(tmp_path, text)

    shown = f"{raised.value.message} {raised.value.hint}".replace(str(tmp_path), "")
    assert reason in shown
    assert CANARY not in shown


@pytest.mark.parametrize(("text", "reason"), [(f'{{"{URL}', "damaged"), ('{"format": 3}', "newer version")])
def test_loading_damaged_or_newer_format_alert_settings_raises_a_usage_error(
    tmp_path: Path, text: str, reason: str
) -> None:
    (file := tmp_path / "settings.json").write_text(text)

    with pytest.raises(UsageError, match=reason):
        load_settings(file)


@pytest.mark.parametrize(
    ("alerts", "installed", "text"),
    [
        (AlertSettings(webhook=HttpTarget(URL)), "heartbeat webhook", "alerts: webhook; switched off: heartbeat"),
        (None, "", "alerts: none, unlike other nodes, because alerts.toml is not on this host"),
    ],
)
def test_install_plan_names_the_alert_channels_that_a_node_will_lack(
    alerts: AlertSettings | None, installed: str, text: str
) -> None:
    assert describe_configuration(AgentConfiguration(alerts), installed, others_alert=True) == text


def test_installed_objectives_fill_only_the_keys_that_hosts_toml_leaves_unset(tmp_path: Path) -> None:
    (file := tmp_path / "objectives.json").write_text(
        '{"rpo_seconds": 900, "rto_seconds": 60, "backup_exempt": "100", "parallel": 1}'
    )

    policy = with_installed_objectives(Policy(rto_seconds=5), file)

    assert policy == Policy(rpo_seconds=900, rto_seconds=5, backup_exempt="100")
    assert objectives_of(policy) == {"rpo_seconds": 900, "rto_seconds": 5, "backup_exempt": "100"}


def test_byte_order_mark_is_ignored_when_the_webhook_url_is_read_from_a_file(tmp_path: Path) -> None:
    (file := tmp_path / "url.txt").write_text(f"{URL}\n", encoding="utf-8-sig")
    file.chmod(0o600)

    assert read(tmp_path, f'[webhook]\nurl = {{ file = "{file}" }}\n') == read(tmp_path, WEBHOOK)
