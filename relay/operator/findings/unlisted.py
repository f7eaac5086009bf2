"""The findings for jobs that wait, or have become dead letters, because no replica lists their topic."""

from collections.abc import Sequence
from dataclasses import replace

from relay.model.delivery import ErrorClass
from relay.model.finding import MAX_TOPICS, Finding, FindingCode, make_finding
from relay.model.subscription import ABANDONED_ERROR, UnlistedTopic
from relay.operator.findings.facts import FindingFacts
from relay.rules.diagnosis.destination_condition import LastError
from relay.text.commands import shell_quote
from relay.text.counts import join_names


def unlisted_finding(
    code: FindingCode, subject: str, unlisted: Sequence[UnlistedTopic], facts: FindingFacts, command: str
) -> Finding:
    """Returns the finding. `command` is the `relay sync` that removes the topics."""
    topics = [each.topic for each in unlisted]
    cause = f"no replica's configuration lists {join_names(topics)}, so those jobs wait and block their entities"
    remedy = (
        f"deploy a configuration that lists the topic; if you removed it on purpose, run `{command}` and cancel its "
        "waiting jobs, which otherwise become dead letters"
    )
    if code == "topic_unlisted":
        remedy += ", or are sent if you set `topics: []`"
    finding = make_finding(code, subject, cause, remedy, facts.time_ago(max(each.waited_s for each in unlisted)))
    return replace(finding.with_size(join_names(topics)), topics=tuple(topics[:MAX_TOPICS]))


def abandoned_topic_fix(destination: str, death: LastError | None) -> tuple[str, str] | None:
    """Returns the remedy and the advice for a dead letter whose topic no replica listed. None for any other error."""
    if death is None or death.error_class != ErrorClass.TOPIC:
        return None
    to = f"--destination {shell_quote(destination)}"
    options = f"{to} --topic {shell_quote(death.detail.removeprefix(ABANDONED_ERROR))}"
    send = "to send the jobs in order, list the topic again, run `relay sync` and deploy, then"
    # Cancel first. Otherwise, an entity's next job with this topic would replace its discarded dead letter.
    remedy = (
        f"{send} run `relay dead redrive {to}`; to drop them, run `relay job cancel {options}` and then "
        f"`relay dead discard {options}`"
    )
    return remedy, f"{send} redrive them; to drop them, cancel the topic's waiting jobs and discard its dead letters"
