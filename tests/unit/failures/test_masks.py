"""The masks hide the usual spellings of secrets, and nothing else."""

import json
import random
import string
import subprocess

import pytest
from rota.sched.base.masks import mask_text

from tests.unit.failures.test_attempt_logs import messages

NAMES = [
    "password",
    "db.password",
    "DB_PASS",
    "PGPASSWORD",
    "passwd",
    "passphrase",
    "pwd",
    "password1",
    "client_secret",
    "clientSecret",
    "SECRET_KEY",
    "SECRET_KEY_BASE",
    "AWS_SECRET_ACCESS_KEY",
    "api_key",
    "apiKey",
    "X-API-Key",
    "X-Auth-Token",
    "refresh_token",
    "private_key",
    "credentials",
    "sessionid",
    "Ocp-Apim-Subscription-Key",
    "AccountKey",
    "STRIPE_KEY",
    "jwt",
    "db_pw",
    "DB_PASSWORD_READONLY",
    "API_TOKEN_GITHUB",
    "X-Auth",
]
NAMED = [
    "{0}={1}".format,
    "{0} = {1}".format,
    "{0}: {1}".format,
    "{0}={1!r}".format,
    '{0}="a {1} b"'.format,
    "{0} => {1!r}".format,
    "{0}=SecretText({1!r})".format,
    "env[{0!r}] = {1!r}".format,
    "https://host/path?a=1&{0}={1}&b=2".format,
    "program --{0} {1} file".format,
    "program --{0}={1} file".format,
    "<{0}>{1}</{0}>".format,
    lambda name, secret: str({name: secret}),
    lambda name, secret: str({name: [secret]}),
    lambda name, secret: str({name: ["a]", secret]}),
    lambda name, secret: f"{name}={('ann', {'key': secret})}",
    lambda name, secret: json.dumps({name: {"value": secret}}, indent=2),
    lambda name, secret: str({name.encode(): secret.encode()}),
    lambda name, secret: str([(name.encode(), secret.encode())]),
    lambda name, secret: str(f"GET / HTTP/1.1\r\n{name}: {secret}\r\n".encode()),
    lambda name, secret: json.dumps({name: f'a"{secret}'}),
    lambda name, secret: json.dumps(json.dumps({name: secret})),
    lambda name, secret: str(subprocess.CalledProcessError(1, ["program", f"--{name}", secret])),
]
UNNAMED = [
    "postgresql://app:{}@db/shop",
    "redis://:{}@cache",
    "Authorization: Bearer {}",
    "Authorization: Token {}",
    "Authorization: DeepL-Auth-Key {}",
    "https://maps/api?key={}&q=1",
    "https://{}@git/shop.git",
    "https://hooks.slack.com/services/T0/B0/{}",
    "{{'user': 'me', 'pass': '{0}'}} pass={0}",
    "     └ '{}'",
    "{{'password': 'wrapped by '\n             'pprint {}'}}",
    "cookies={{'sid': '{}'}}",
    "['sshpass', '-p', '{}', 'ssh']",
    "redis-cli -p 6379 -a {} ping",
    "{{'Proxy-Authorization': 'Basic {}=='}}",
    'Authorization: Digest username="me", response="{}"',
    "Authorization: AWS4-HMAC-SHA256 Credential=me/x, Signature={}",
    "Cookie: theme=dark; sid={}",
    "{{'Set-Cookie': 'sid={}; Path=/'}}",
    "sending Bearer {}",
    "https://files/a?sv=1&sig={0}&X-Amz-Signature={0}",
    "-----BEGIN RSA PRIVATE KEY-----\n{0}\n{0}==\n-----END RSA PRIVATE KEY-----",
    "mysqldump -u root -p{} shop",
    "['curl', '-s', '-u', 'me:{}', 'https://host']",
    "create role app with password '{}'",
    "paid with sk_live_{}",
    "cloned with ghp_{}",
    "got eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxIn0.{}",
    "password=a,{} user=me",
    "password='cut off {}",
    "user[password]={0}&user%5Bpassword%5D={0}&next=%3Ftoken%3D{0}",
    '<wsse:Password Type="PasswordText">{}</wsse:Password>',
    "root:{}@tcp(db:3306)/shop",
    "jdbc:oracle:thin:scott/{}@db",
    "send: 'AUTH PLAIN {}==\\r\\n'",
    "/weather?q=Oslo&appid={}",
]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("seed", range(3))
def test_no_spelling_of_a_secret_reaches_the_store(seed):
    dice = random.Random(seed)
    secret = "7" + "".join(dice.choices(string.ascii_letters + string.digits, k=24))
    lines = [spelling(name, secret) for name in NAMES for spelling in NAMED] + [each.format(secret) for each in UNNAMED]
    lines = [
        dice.choice(["", "calling with ", "2026-01-01 12:00:00 | "]) + line + dice.choice(["", " (again)"])
        for line in lines
    ]
    assert [line for line in lines if secret[3:-3] in mask_text(line)] == []
    some = [line for line in dice.sample(lines, 60) if "\n" not in line]
    stored = messages(lambda: [print(line) for line in some])
    assert stored == [mask_text(line) for line in some]


@pytest.mark.parametrize(
    "line",
    [
        "max_tokens=100 token_count=7 tokens: 12",
        "order_key=account-7 key=chat-7 sort_key='name' primary key: id",
        "first pass: 10 rows, bypass=1",
        "the password is wrong, and the token has expired",
        "columns ['token', 'user', 'secret']",
        "password= user=me",
        "if token:\n    send()",
        "program --password --verbose",
        "mysql -P 3306 --port 3306",
        "the bearer of bad news",
        "risk_test_results_of_the_year and task-runner-for-the-nightly-export-of-invoices",
        "cannot refresh token: connection refused",
        "cannot refresh token: HTTPError 503 in OAuth2SessionClient",
        "token 2026-12-31 of secret rotation_policy_name, token request_identifier_2=7",
        "tests: pass=12 {'pass': 12} auth: user 7, oauth: redirecting CACHE_KEY=eu-7 /items?key=blue tokens={'in': 12}",
        "InvalidToken: Signature has expired",
        "https://example.com:8080?email=ann@example.com",
        "see http://host:80/x?mail=a@b",
        "Failed to get token: 401 Unauthorized",
        "Could not read secret: AccessDeniedException",
        "Error refreshing token: HTTPSConnectionPool(host='a', port=443): Max retries",
        "{'password': ['This field is required.']}",
        "Invalid password: must be longer",
        "cat: /etc/passwd: Permission denied",
        "next_page_token=None has_password=True PWD=/srv/app",
        "TOKEN_URL=https://host/token PASSWORD_MIN_LENGTH=12 SECRET_FILE=/run/a",
        f"cache_key={'9f' * 16}",
    ],
)
def test_an_ordinary_line_stays_as_it_is(line):
    assert mask_text(line) == line


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("Authorization: Token abc for user 7", "Authorization: *** for user 7"),
        ("connect(password=b'abc', user='me')", "connect(password=***, user='me')"),
        ('{"token":123,"user":7}', '{"token":***,"user":7}'),
        ("user=me;pwd=abc;host=db", "user=me;pwd=***;host=db"),
        (
            "token = %(token_1)s] [parameters: {'token_1': 'abc'}]",
            "token = %(token_1)s] [parameters: {'token_1': ***}]",
        ),
        ("API_KEY_PROD=abc SECRET_KEY_2=abc", "API_KEY_PROD=*** SECRET_KEY_2=***"),
        ("stripe_key=Zq8xW3mPv7Lk, password for ada: Zq8xW3mPv7Lk", "stripe_key=***, password for ada: ***"),
        ("{'Name': 'DB_PASSWORD', 'Value': 'Zq8xW3mPv7Lk'}", "{'Name': 'DB_PASSWORD', 'Value': '***'}"),
        ('<input name="password" value="abc">', '<input name="password" value="***">'),
        (f"{{'stripe_key': '{'9f' * 16}'}}", "{'stripe_key': '***'}"),
        ("aws configure set aws_secret_access_key abc", "aws configure set aws_secret_access_key ***"),
        ("openssl rsa -passin pass:abc -in a", "openssl rsa -passin pass:*** -in a"),
        ("machine a login b password abc", "machine a login b password ***"),
        ("password=None1 token: 401abc", "password=*** token: ***"),
        ("mongodump -u ada -p abc db", "mongodump -u ada -p *** db"),
        ("Using token 9f8a7c6b5d4e3f2a1b0c.", "Using token ***."),
        ("the API key is 'Zx81kQ-77aaBc_09zzP' now", "the API key is '***' now"),
        ("['login', '--token', 'abc', 'me']", "['login', '--token', ***, 'me']"),
    ],
)
def test_a_mask_hides_the_value_and_keeps_the_words_beside_it(line, shown):
    assert (mask_text(line), mask_text(shown)) == (shown, shown)


def test_a_secret_that_is_printed_in_parts_is_hidden():
    def work():
        for line in ("-----BEGIN PRIVATE KEY-----", "abc", "-----END PRIVATE KEY-----", '"token": [', '"abc"', "]"):
            print(line)

    assert messages(work) == [
        "-----BEGIN PRIVATE KEY-----***-----END PRIVATE KEY-----",
        '"token": ***',
    ]
