//! Expressions and what they come to, from the language's definition and Kubernetes' documentation.

use proptest::prelude::*;
use serde_json::{Value as Json, json};
use skiff_cel::{Budget, Expression, Scope, Value};

/// What an expression over `self` comes to: as text, or why not.
fn run(text: &str, object: &Json) -> Result<String, String> {
    let wrapped = format!("'%s'.format([{text}])");
    let expression = Expression::read(&wrapped, &["self"])?;
    let scope = Scope::new().with("self", Value::read(object, None));
    match expression.run(&scope, &Budget::new(Budget::OBJECT)) {
        Ok(Value::Text(text)) => Ok(text.to_string()),
        Ok(other) => Err(format!("{other:?}")),
        Err(fault) => Err(fault.to_string()),
    }
}

#[test]
fn expressions_have_these_values() {
    let object = json!({
        "name": "web-1", "replicas": 3, "ratio": 0.5, "namespace": "prod", "empty": null,
        "labels": { "app": "web", "tier": "front" }, "ports": [80, 443, 8080],
        "containers": [{ "name": "a", "image": "x:1" }, { "name": "b" }],
        "with-dash": "yes",
    });
    let expected = [
        ("1 + 2 * 3 - 4 / 2 % 3", "5"),
        ("-7 / 2", "-3"),
        ("-7 % 3", "-1"),
        ("7u / 2u", "3"),
        ("1 == 1.0 && 2u == 2 && 1 < 1.5", "true"),
        ("'a' == 1", "false"),
        ("true || 1 / 0 == 1", "true"),
        ("1 / 0 == 1 || true", "true"),
        ("1 / 0 == 1 && false", "false"),
        ("self.replicas > 2 ? 'many' : 'few'", "many"),
        ("has(self.name) && !has(self.other)", "true"),
        ("has(self.labels.app)", "true"),
        ("self.__namespace__ + '/' + self.with__dash__dash", "prod/yes"),
        ("self.namespace", "prod"),
        ("self.?name.orValue(self.missing)", "web-1"),
        ("[self.?missing, self.?name].unwrapOpt()", "[web-1]"),
        ("type(duration('1s')) == google.protobuf.Duration && sign(quantity('-1')) == -1", "true"),
        ("format.uuid().validate('x').value()", "[does not match the UUID format]"),
        ("'app' in self.labels && !('x' in self.labels) && 443 in self.ports", "true"),
        ("self.ports[1]", "443"),
        ("self.labels['tier']", "front"),
        ("self.empty == null", "true"),
        (
            "self.ports.all(p, p > 0) && self.ports.exists(p, p == 80) && self.ports.exists_one(p, p > 1000)",
            "true",
        ),
        ("self.ports.map(p, p + 1)", "[81, 444, 8081]"),
        ("self.ports.map(p, p > 100, p * 2)", "[886, 16160]"),
        ("self.ports.filter(p, p < 1000)", "[80, 443]"),
        ("self.labels.all(key, key.size() > 2)", "true"),
        ("self.labels.transformList(k, v, k + '=' + v)", "[app=web, tier=front]"),
        ("self.labels.transformMap(k, v, v.size())", "{app: 3, tier: 5}"),
        ("self.containers.all(i, c, i < 2 && has(c.name))", "true"),
        ("self.containers.exists(c, c.?image.orValue('none') == 'none')", "true"),
        ("self.?missing.?deeper.hasValue()", "false"),
        ("self.?name.optMap(n, n.upperAscii()).value()", "WEB-1"),
        ("[1, 2] + [3] == [1, 2, 3]", "true"),
        ("{'a': 1, 'b': 2} == {'b': 2, 'a': 1}", "true"),
        ("[1, ?self.?missing, 2]", "[1, 2]"),
        ("size('añb') + size([1, 2]) + {'x': 1}.size()", "6"),
        ("type(1) == int && type('x') == string && type(self.ports) == list", "true"),
        ("string(1.5) + string(10) + string(true) + string(1e30)", "1.510true1e+30"),
        ("int('42') + int(2.9) + int(timestamp('1970-01-01T00:00:10Z'))", "54"),
        ("r'\\d' + '\\n\\x41\\u00e9'", "\\d\nAé"),
        ("'''it's'''", "it's"),
        // Texts.
        ("'kubernetes'.substring(1, 4) + 'x'.charAt(0) + 'aXbX'.replace('X', '-', 1)", "ubexa-bX"),
        ("'a,b,c'.split(',', 2)", "[a, b,c]"),
        ("'abc'.split('')", "[a, b, c]"),
        ("'hello mellow'.indexOf('ello', 2) + 'hello mellow'.lastIndexOf('ello')", "14"),
        ("['x', 'y'].join('-') + ' a '.trim() + 'ß'.lowerAscii()", "x-yaß"),
        ("'%d of %.2f, %x, %s'.format([1, 2.0, 255, ['a', null]])", "1 of 2.00, ff, [a, null]"),
        ("'abc 123'.find('[0-9]+') + '1 2 3'.findAll('[0-9]', 2).join('')", "12312"),
        ("'foobar'.matches('^foo') && !'foobar'.matches('^bar')", "true"),
        // Lists and sets.
        ("[3, 1, 2].sort() == [1, 2, 3] && [1, 2, 2].isSorted() && [1, 2].sum() == 3", "true"),
        ("[1, 5, 2].max() - [1, 5, 2].min() + [1, 2, 1].lastIndexOf(1)", "6"),
        ("sets.contains([1, 2], [2]) && sets.equivalent([1, 1], [1]) && !sets.intersects([1], [2])", "true"),
        ("self.containers.sortBy(c, -size(c.?image.orValue(''))).map(c, c.name)", "[a, b]"),
        ("[[1], [2, [3]]].flatten()", "[1, 2, [3]]"),
        // Time.
        ("duration('1h30m') > duration('80m') && duration('90s').getMinutes() == 1", "true"),
        ("timestamp('2023-12-25T00:30:00Z').getHours('-01:00')", "23"),
        ("timestamp('2023-12-25T12:00:00Z').getDayOfWeek('Europe/Berlin')", "1"),
        ("timestamp('2023-12-25T12:00:00Z') - timestamp('2023-12-25T11:59:00Z') == duration('1m')", "true"),
        // Kubernetes' own.
        (
            "quantity('1Gi').isGreaterThan(quantity('500Mi')) && quantity('1500m').compareTo(quantity('1.5')) == 0",
            "true",
        ),
        ("quantity('50k').add(20).asInteger() + (isQuantity('x') ? 1 : 0)", "50020"),
        ("ip('192.168.0.1').family() + (isIP('1.2.3') ? 1 : 0)", "4"),
        (
            "cidr('192.168.0.0/24').containsIP('192.168.0.9') && !cidr('10.0.0.0/8').containsCIDR('11.0.0.0/9')",
            "true",
        ),
        ("string(cidr('192.168.7.9/24').masked()) + string(cidr('::1/128').ip())", "192.168.7.0/24::1"),
        ("ip.isCanonical('2001:db8::abcd') && !ip.isCanonical('2001:DB8::ABCD')", "true"),
        (
            "url('https://example.com:80/p?a=1&a=2').getHost() + url('https://[::1]:80/').getHostname()",
            "example.com:80::1",
        ),
        (
            "url('https://example.com/a%20b?k=v%20w').getEscapedPath() + url('/x?k=v%20w').getQuery()['k'][0]",
            "/a%20bv w",
        ),
        ("isURL('https://a/b') && !isURL('../relative') && !isURL('')", "true"),
        (
            "semver('1.10.0').isGreaterThan(semver('1.9.1')) && isSemver('v1.0', true) && !isSemver('v1.0')",
            "true",
        ),
        (
            "!format.dns1123Label().validate('ok-1').hasValue() && format.dns1123Label().validate('No').hasValue()",
            "true",
        ),
        ("format.named('nothing').hasValue()", "false"),
        ("cel.bind(n, self.replicas * 2, n + n)", "12"),
        ("math.greatest(1, 2.5, 2u)", "2.5"),
        ("base64.encode(b'hello') + string(base64.decode('aGk='))", "aGVsbG8=hi"),
        ("1 // a comment\n + 1", "2"),
    ];
    let found = expected.map(|(text, value)| (text, value, run(text, &object)));
    let wrong: Vec<_> = found.iter().filter(|(_, value, found)| found.as_deref() != Ok(*value)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn what_cannot_be_done_says_so() {
    let object = json!({ "list": [1], "name": "x" });
    for (text, why) in [
        ("self.missing", "no such key: missing"),
        ("self.list[1]", "index out of bounds: 1"),
        ("1 / 0", "division by zero"),
        ("9223372036854775807 + 1", "return error for overflow"),
        ("1 + 'a'", "no such overload"),
        ("1 + 1.0", "no such overload"),
        ("self.name.deeper", "does not support field selection"),
        ("optional.none().value()", "optional.none() dereference"),
        ("'x'.substring(5)", "index out of range"),
        ("quantity('x')", "quantities must match"),
        ("'a'.matches('(')", "error parsing regexp"),
        ("missing", "undeclared reference to 'missing'"),
        ("nothing(1)", "undeclared reference to 'nothing'"),
        ("size(1, 2)", "found no matching overload"),
        ("self.name ==", "Syntax error"),
        ("'open", "unterminated string literal"),
        ("has(self)", "invalid argument to has() macro"),
        ("Message{a: 1}", "undeclared reference"),
        ("self{a: 1}", "message construction is not supported"),
        ("#", "token recognition error"),
    ] {
        let said = run(text, &object).expect_err(text);
        assert!(said.contains(why), "{text}: {said}");
    }
}

/// What is nested deeper than is allowed is refused, and the deepest that is allowed needs no more stack than
/// there is: tests run with as much as servers do.
#[test]
fn depth_is_bounded() {
    let nested: [fn(usize) -> String; 6] = [
        |n| format!("{}1{}", "(".repeat(n), ")".repeat(n)),
        |n| format!("{}true", "!".repeat(n)),
        |n| format!("1{}", " + 1".repeat(n)),
        |n| format!("{}1{}", "[".repeat(n), "]".repeat(n)),
        |n| format!("self{}", ".a".repeat(n)),
        |n| format!("{}true{}", "[1].all(x, ".repeat(n), ")".repeat(n)),
    ];
    for text in nested {
        assert!(Expression::read(&text(100_000), &["self"]).is_err());
        let deepest =
            (1..200).rev().find_map(|n| Expression::read(&text(n), &["self"]).ok()).expect("one level");
        let object = json!({});
        let scope = Scope::new().with("self", Value::read(&object, None));
        let _ = deepest.run(&scope, &Budget::new(Budget::OBJECT));
    }
}

/// Texts and lists that double.
#[test]
fn memory_is_paid_for() {
    let object = json!({ "text": "x".repeat(1 << 20), "many": vec![0; 10_000] });
    for text in [
        "self.many.map(i, self.text + self.text).size()",
        "self.text.replace('x', self.text)",
        "self.many.map(i, self.many.map(j, 1)).size()",
        "self.many.map(i, self.text).join('')",
        "lists.range(1000000000000).size()",
        "'%s%s'.format([self.many.map(i, self.text), 1])",
    ] {
        let said = run(text, &object).expect_err(text);
        assert!(said.contains("cost limit exceeded"), "{text}: {said}");
    }
}

proptest! {
    #[test]
    fn no_text_is_too_strange(text in "[a-z0-9 .,()\\[\\]{}?:+*/%<>=!&|'\"\\\\-]{0,60}|\\PC{0,40}") {
        if let Ok(expression) = Expression::read(&text, &["self", "a", "b"]) {
            let object = json!({ "a": [1, { "b": null }] });
            let scope = Scope::new().with("self", Value::read(&object, None)).with("a", Value::Int(1));
            let _ = expression.run(&scope, &Budget::new(100_000));
        }
    }
}
