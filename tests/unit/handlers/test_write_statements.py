"""`ctx.write` takes one statement that changes data, and finds its names as the database would."""

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.model.sql_text import read

DIALECTS = ("postgresql", "mysql", "mariadb", "sqlite", "")


@pytest.mark.parametrize("dialect", DIALECTS)
@pytest.mark.parametrize(
    "text",
    [
        "",
        "-- insert",
        "commit",
        "COMMIT; insert into t values (1)",
        "insert into t values (1); commit",
        "insert into t values (';'); /* */ set role a",
        "/* insert */ rollback",
        "set search_path to a",
        "truncate t",
        "create table t (a int)",
        "lock table t",
        "savepoint a",
        "call p()",
        "do $$ begin insert into t values (1); end $$",
        "select 1",
        "with a as (select 'insert') select * from a",
        "insert into t select pg_catalog.SET_CONFIG('role', 'a', true)",
        "insert into t values ('\0')",
    ],
)
def test_any_other_statement_is_refused(dialect, text):
    with pytest.raises(UsageError, match=r"ctx\.write cannot take"):
        read(text, dialect)


@pytest.mark.parametrize(
    ("dialect", "text", "sent"),
    [
        ("postgresql", "INSERT into t values (:a, :a::int, :é); -- :b", "INSERT into t values (?, ?::int, ?)"),
        ("postgresql", r"update t set a = E'\' :x;', b = $q$ :x; $q$, c = d[1:n], e = :e", None),
        ("postgresql", r"/* /* */ :x; */ delete from t where a = '\' or e = :e", None),
        ("postgresql", 'with a as (delete from "t:x;" returning *) select :e', None),
        ("postgresql", r"update t set a = '12\:30', e = :e", "update t set a = '12:30', e = ?"),
        ("mysql", "replace into `t:x;` values ('\\' :x;', \"\\\" :x\", 1--:e) # :x;", None),
        ("sqlite", "/* /* */ insert or ignore into [t :x;] values ('it''s :x', :e)", None),
    ],
)
def test_names_in_quotes_and_comments_are_text(dialect, text, sent):
    assert read(text, dialect).for_driver("qmark") == (sent or text.replace(":e", "?"))


def test_each_driver_gets_its_own_placeholders():
    statement = read("update t set a = :a where b like '1%' and c = :a", "")
    assert statement.for_driver("numeric_dollar") == "update t set a = $1 where b like '1%' and c = $2"
    assert statement.for_driver("pyformat") == "update t set a = %s where b like '1%%' and c = %s"
