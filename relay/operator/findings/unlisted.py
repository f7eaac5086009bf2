"""The finding for jobs that wait because no replica lists their topic, for both destinations and endpoints."""

from collections.abc import Sequence
from dataclasses import replace

from relay.model.finding import MAX_TOPICS, Finding, FindingCode, make_finding
from relay.model.subscription import UnlistedTopic
from relay.operator.findings.facts import FindingFacts
from relay.text.counts import join_names


def unlisted_finding(
    code: FindingCode, subject: str, unlisted: Sequence[UnlistedTopic], facts: FindingFacts, command: str
) -> Finding:
    """Returns the finding. `command` is the `relay sync` that removes the topics."""
    topics = [each.topic for each in unlisted]
    cause = f"no replica's configuration lists {join_names(topics)}, so those jobs wait and block their entities"
    remedy = (
        f"deploy a configuration that lists the topic; if you removed it on purpose, run `{command}`, and its waiting "
        "jobs become dead letters"
    )
    if code == "topic_unlisted":
        remedy += ", or are sent if you set `topics: []`"
    finding = make_finding(code, subject, cause, remedy, facts.time_ago(max(each.waited_s for each in unlisted)))
    return replace(finding.with_size(join_names(topics)), topics=tuple(topics[:MAX_TOPICS]))
