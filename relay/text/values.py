"""Displays JSON values, such as the details of an audit log entry, without Python's literal syntax."""


def format_value(value: object) -> str:
    """Returns text such as `yes`, `none`, `[url, topics]` or `(billing: 2)`."""
    match value:
        case bool():
            return "yes" if value else "no"
        case None:
            return "none"
        case list() | tuple():
            return f"[{', '.join(map(format_value, value))}]" if value else "none"
        case dict():
            pairs = ", ".join(f"{name}: {format_value(each)}" for name, each in value.items())
            return f"({pairs})" if pairs else "none"
    return str(value)
