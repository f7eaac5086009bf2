"""An issue tracker whose documents span five tables, for the tests of query captures."""

from typing import Any

ISSUE_TABLES = """
CREATE TABLE repository (id bigint PRIMARY KEY, name text, is_private boolean DEFAULT false);
CREATE TABLE issue (id bigint PRIMARY KEY, repo_id bigint, title text, views int DEFAULT 0);
CREATE TABLE comment (id bigserial PRIMARY KEY, issue_id bigint, body text);
CREATE TABLE label (id bigint PRIMARY KEY, name text);
CREATE TABLE issue_label (issue_id bigint, label_id bigint, PRIMARY KEY (issue_id, label_id));
CREATE INDEX ON issue (repo_id);
CREATE INDEX ON comment (issue_id);
CREATE INDEX ON issue_label (label_id);
"""
ISSUE_QUERY = """
SELECT i.id, i.title, r.name AS repository,
       ARRAY(SELECT c.body FROM comment c WHERE c.issue_id = i.id ORDER BY c.id) AS comments,
       ARRAY(SELECT l.name FROM issue_label x JOIN label l ON l.id = x.label_id
              WHERE x.issue_id = i.id ORDER BY l.id) AS labels
  FROM issue i JOIN repository r ON r.id = i.repo_id
 WHERE NOT r.is_private
"""
#: Stores a capture with an hour-old change, which replicas cannot handle because the capture's reader does not exist.
STUCK_CAPTURE = """
SELECT outbox.prepare_capture();
INSERT INTO outbox.query_capture (name, definition, login)
VALUES ('issues', '{"key": "id", "sources": []}', current_user);
INSERT INTO outbox.capture_note (capture, noted_at) VALUES ('issues', now() - interval '1 h')
"""


def issue_capture(schema: str = "public", **overrides: object) -> dict[str, Any]:
    """Returns an entry of the `captures` section. `schema` must be in the search_path of the login that applies it."""
    sources = {
        f"{schema}.issue": "id",
        f"{schema}.comment": "issue_id",
        f"{schema}.issue_label": "issue_id",
        f"{schema}.label": {"id": f"{schema}.issue_label.label_id"},
        f"{schema}.repository": {"id": f"{schema}.issue.repo_id"},
    }
    return {"query": ISSUE_QUERY, "key": "id", "sources": sources} | overrides
