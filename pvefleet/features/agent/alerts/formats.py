"""Convert an alert's JSON document into what a chat service or a mail server expects.

The title and the message quote text from the cluster, such as log lines. Every format presents them as plain text.
"""

from __future__ import annotations

import html
from collections.abc import Mapping
from datetime import datetime
from email.message import EmailMessage
from email.policy import default
from typing import Any

from pvefleet.core.finding import Severity
from pvefleet.core.formatting import one_line
from pvefleet.features.agent.alerts.event import EventState
from pvefleet.features.agent.alerts.settings import Mail, WebhookFormat

_GOTIFY_PRIORITIES = {Severity.CRITICAL: 8, EventState.LOST: 8, EventState.RESOLVED: 2}
_GOTIFY_PRIORITY = 5
"""Gotify's Android app plays a sound from priority 4, and shows a pop-up from 8."""
_TEAMS_COLORS = {
    Severity.CRITICAL: "attention",
    Severity.WARNING: "warning",
    EventState.RESOLVED: "good",
    EventState.LOST: "attention",
    EventState.UNKNOWN: "warning",
}


def webhook_body(document: Mapping[str, Any], body_format: WebhookFormat, chat_id: str = "") -> Mapping[str, Any]:
    """Return the JSON body for a webhook. Only Telegram needs *chat_id*."""
    title, message = document["title"], document["message"]
    level = document["finding"]["severity"] if document["state"] == EventState.FIRING else document["state"]
    match body_format:
        case WebhookFormat.DEFAULT:
            return document
        case WebhookFormat.GOTIFY:
            priority = _GOTIFY_PRIORITIES.get(level, _GOTIFY_PRIORITY)
            extras = {"client::display": {"contentType": "text/plain"}}
            return {"title": title, "message": message, "priority": priority, "extras": extras}
        case WebhookFormat.TEAMS:
            heading = _teams_line(title, weight="bolder", color=_TEAMS_COLORS.get(level, "default"))
            card = {"type": "AdaptiveCard", "version": "1.2", "body": [heading, *map(_teams_line, message.split("\n"))]}
            attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": None, "content": card}
            return {"type": "message", "attachments": [attachment]}
        case WebhookFormat.TELEGRAM:
            # Outside of <pre>, Telegram turns @names, /paths and URLs into mentions, bot commands and links.
            text = html.escape(f"{title}\n{message}", quote=False)
            return {"chat_id": chat_id, "text": f"<pre>{text}</pre>", "parse_mode": "HTML"}


def _teams_line(text: str, **style: str) -> dict[str, Any]:
    # Unlike a TextBlock, a TextRun is not Markdown. Both expand functions such as {{DATE(...)}}.
    run = {"type": "TextRun", "text": text.replace("{{", "{ {"), **style}
    return {"type": "RichTextBlock", "spacing": "small", "inlines": [run]}


def mail_message(document: Mapping[str, Any], mail: Mail) -> bytes:
    """Return the mail for *document*, with the line endings that sendmail expects."""
    message = EmailMessage(default.clone(cte_type="7bit"))
    message["From"] = f"pvefleet <{mail.sender or 'root'}>"
    message["To"] = ", ".join(mail.recipients)
    # Python and mail clients decode "=?utf-8?q?=0A?=" into a line break, which would start another header.
    message["Subject"] = one_line(document["title"]).replace("=?", "= ?")
    message["Date"] = datetime.fromisoformat(document["at"])
    message["Auto-Submitted"] = "auto-generated"
    # Proxmox VE forwards the body to Gotify inside a Markdown code block, which three backticks would end.
    text = f"{document['title']}\n{document['message']}\n".replace("```", "'''")
    message.set_content(text, cte="quoted-printable")
    # Proxmox VE runs sendmail without -i, so a wrapped line that consists of a dot would end the mail.
    return message.as_bytes().replace(b"\n.\n", b"\n=2E\n")
