"""Detects firewall challenges, such as CAPTCHAs. A challenged request never reaches the receiver.

A firewall is listed only if its documentation, or several independent public sources, confirm the header:

- https://docs.aws.amazon.com/waf/latest/developerguide/waf-captcha-and-challenge-actions.html
- https://developers.cloudflare.com/cloudflare-challenges/challenge-types/challenge-pages/detect-response
- https://github.com/woocommerce/woocommerce/issues/52896 (SiteGround)
"""

from collections.abc import Mapping

#: Response headers that identify a challenge, as (header, value, firewall name).
CHALLENGES = (
    ("x-amzn-waf-action", "challenge", "AWS WAF"),
    ("x-amzn-waf-action", "captcha", "AWS WAF"),
    ("cf-mitigated", "challenge", "Cloudflare"),  # the same value for every challenge type
    ("sg-captcha", "challenge", "SiteGround"),
    ("x-vercel-mitigated", "challenge", "Vercel"),
)


def detect_firewall(headers: Mapping[str, str]) -> str | None:
    """Returns the firewall's name if these response headers indicate a challenge, otherwise None."""
    for header, value, firewall in CHALLENGES:
        if header in headers and value in headers[header].lower().replace(",", " ").split():
            return firewall
    return None
