"""Describes the declared captures that are not applied, for findings, checks and logs. Performs no I/O."""

from relay.captures.steps import Step
from relay.text.messages import Advice


def is_never_captured(step: Step) -> bool:
    """Whether the table exists but has no capture with the declared topic. A damaged capture is reported elsewhere."""
    if step.obstacle and step.obstacle.kind == "missing_table":
        return False
    return step.before is None or (step.before.state == "active" and step.before.topic != step.topic)


def explain_unapplied(step: Step) -> Advice:
    """Returns the effect of a step that is not applied, and its remedy."""
    if is_never_captured(step):
        effect = "its documents are not sent" if step.is_query else f"changes to {step.table} are being missed"
        cause = f"the declared capture {step.topic} is not applied, so {effect}"
    elif step.before:
        cause = f"the capture {step.topic} differs from the configuration ({'; '.join(step.differences)})"
    else:
        cause = f"the declared capture {step.topic} is not applied"
    if step.obstacle is None:
        return Advice(cause, "run `relay sync`")
    return Advice(f"{cause}; {step.obstacle.advice.cause}", step.obstacle.advice.remedy)
