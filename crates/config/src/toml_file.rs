//! Reads `quorate.toml`. An unknown key is an error.

use std::path::Path;

use quorate_types::text::escape_control_chars;
use toml::de::{DeTable, DeValue};

use crate::environment::closest_name;
use crate::raw::RawSettings;
use crate::table::{SETTINGS, Setting};
use crate::value::excerpt;

/// The file that `quorate config` prints: every key, commented out.
pub const SAMPLE_TOML: &str = include_str!("quorate.toml");
const FILE_BYTES_MAX: u64 = 1024 * 1024;

pub(crate) fn read(path: &Path) -> Result<RawSettings, String> {
    parse(&read_text(path)?, &path.display().to_string())
}

pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let name = path.display();
    let unreadable = |error| format!("cannot read the configuration file {name}: {error}");
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(format!("the configuration {name} is not a file"));
    }
    quorate_text_file::read(path, FILE_BYTES_MAX).map_err(unreadable)
}

/// Parses the text of the file called `name`. An error is one line.
pub(crate) fn parse(text: &str, name: &str) -> Result<RawSettings, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut reader = Reader {
        text: &text,
        name,
        values: RawSettings::default(),
    };
    let table = DeTable::parse(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let (position, message) = (reader.position(offset), escape_control_chars(error.message()));
        let line = text.lines().nth(reader.line(offset) - 1).unwrap_or_default();
        let line = excerpt(line.trim());
        format!("{position} is not valid TOML: {message}: {line:?}")
    })?;
    reader.table("", table.get_ref())?;
    Ok(reader.values)
}

struct Reader<'a> {
    text: &'a str,
    name: &'a str,
    values: RawSettings,
}

impl Reader<'_> {
    fn table(&mut self, prefix: &str, table: &DeTable<'_>) -> Result<(), String> {
        for (key, value) in table {
            let position = self.position(key.span().start);
            let key = format!("{prefix}{}", key.get_ref());
            let flag = key.replace(['_', '.'], "-").to_ascii_lowercase();
            let section = format!("{flag}-");
            if let DeValue::Table(table) = value.get_ref()
                && SETTINGS.iter().any(|setting| setting.flag.starts_with(&section))
            {
                self.table(&format!("{key}."), table)?;
                continue;
            }
            let Some(setting) = SETTINGS.iter().find(|setting| setting.flag == flag) else {
                let hint = match closest_name(&flag.replace('-', "_"), SETTINGS.iter().map(Setting::key)) {
                    Some(similar) => format!("did you mean {similar}?"),
                    None => "`quorate config` lists the keys".to_owned(),
                };
                return Err(format!("unknown key {:?} in {position}; {hint}", excerpt(&key)));
            };
            let origin = format!("{} in {position}", setting.key());
            if self.values.has(setting.flag) {
                return Err(format!("{origin} is set twice, in different spellings"));
            }
            let text = as_text(setting, value.get_ref());
            let kind = value.get_ref().type_str();
            let text =
                text.ok_or_else(|| format!("invalid type for {origin}: expected a string, found {kind}"))?;
            if let (DeValue::Array(names), "NAMES") = (value.get_ref(), setting.value_name)
                && text.matches(',').count() >= names.len().max(1)
            {
                return Err(format!(
                    "a name of {origin} contains a comma, which is not supported"
                ));
            }
            self.values.set(setting.flag, text, origin);
        }
        Ok(())
    }

    fn line(&self, offset: usize) -> usize {
        let before = self.text.bytes().take(offset);
        1 + before.filter(|&byte| byte == b'\n').count()
    }

    fn position(&self, offset: usize) -> String {
        format!("line {} of {}", self.line(offset), self.name)
    }
}

/// The value as it would be written in a flag; `None` if its type makes no sense for the setting.
fn as_text(setting: &Setting, value: &DeValue<'_>) -> Option<String> {
    match (value, setting.value_name) {
        (DeValue::String(text), _) => Some(text.to_string()),
        (DeValue::Array(entries), "LIST" | "PRIORITY") => {
            let entries = entries
                .iter()
                .map(|entry| Some(entry.get_ref().as_str()?.trim().trim_end_matches(',')));
            Some(entries.collect::<Option<Vec<_>>>()?.join(","))
        }
        (DeValue::Array(entries), "NAMES") => {
            let entries = entries.iter().map(|entry| entry.get_ref().as_str());
            Some(entries.collect::<Option<Vec<_>>>()?.join(","))
        }
        (_, "NAME" | "NAMES" | "LIST" | "DOMAIN" | "HOST" | "FILE" | "DIR") => None,
        (DeValue::Integer(number), _) => Some(match i128::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => number.to_string(),
            Err(_) => number.to_string(),
        }),
        (DeValue::Float(number), _) => Some(number.as_str().to_owned()),
        (DeValue::Boolean(value), _) => Some(value.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(values: &RawSettings, flag: &str) -> Option<String> {
        values.optional(flag, |text| Ok(text.to_owned())).unwrap()
    }

    #[test]
    fn the_sample_shows_every_key_with_its_default() {
        assert!(parse(SAMPLE_TOML, "sample").unwrap().is_empty());
        let lines = SAMPLE_TOML.lines().filter_map(|line| line.strip_prefix('#'));
        let keys: Vec<&str> = lines.filter(|line| !line.starts_with(' ')).collect();
        let values = parse(&keys.join("\n"), "sample").unwrap();
        for setting in SETTINGS {
            let key = setting.key();
            assert!(SAMPLE_TOML.contains(&format!("\n#{key} = ")), "{key}");
            if setting.default.is_some() {
                assert_eq!(text(&values, setting.flag).as_deref(), setting.default, "{key}");
            }
        }
    }

    #[test]
    fn keys_and_values_are_accepted_in_several_spellings() {
        let cases = [
            ("data_dir = 'd'", "data-dir", "d"),
            ("data-dir = 'd'", "data-dir", "d"),
            ("DATA_DIR = 'd'", "data-dir", "d"),
            ("lease.orphan_grace = '1s'", "lease-orphan-grace", "1s"),
            ("lease_orphan_grace = '1s'", "lease-orphan-grace", "1s"),
            ("[lease]\norphan-grace = '1s'", "lease-orphan-grace", "1s"),
            ("[tls]\nclient_ca = 'c'", "tls-client-ca", "c"),
            ("drain_ms = 1_000", "drain-ms", "1000"),
            ("drain_ms = 0x10", "drain-ms", "16"),
            ("drain_ms = '5s'", "drain-ms", "5s"),
            (
                "auto_compaction_retention = 1000",
                "auto-compaction-retention",
                "1000",
            ),
            ("join = 1", "join", "1"),
            ("http = false", "http", "false"),
            ("replicas = 'a=x,b=y'", "replicas", "a=x,b=y"),
            ("replicas = ['a=x,b=y,', ' c=z',]", "replicas", "a=x,b=y,c=z"),
        ];
        for (file, flag, want) in cases {
            let values = parse(file, "f").expect(file);
            assert_eq!(text(&values, flag).as_deref(), Some(want), "{file}");
        }
    }

    #[test]
    fn common_encodings_and_line_endings_are_accepted() {
        let utf16 =
            |unit: fn(u16) -> [u8; 2]| "\u{feff}name = 'a'\r\n".encode_utf16().flat_map(unit).collect();
        let cases: [Vec<u8>; 4] = [
            "\u{feff}name = 'a'".into(),
            "# comment\rname = 'a'\r".into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in cases {
            std::fs::write(&file, &bytes).unwrap();
            let values = read(file.path()).unwrap();
            assert_eq!(text(&values, "name").as_deref(), Some("a"), "{bytes:?}");
        }
    }

    #[test]
    fn errors_name_the_line() {
        let long = format!("name = \"{}", "x".repeat(100_000));
        let cases = [
            (
                "nmae = 'a'",
                "unknown key \"nmae\" in line 1 of f; did you mean name?",
            ),
            ("[lease]\nlog = 'info'", "unknown key \"lease.log\" in line 2"),
            ("[server]", "unknown key \"server\""),
            (
                "\nname = 3",
                "invalid type for name in line 2 of f: expected a string, found integer",
            ),
            ("[name]", "invalid type for name"),
            ("replicas = [1]", "invalid type for replicas"),
            ("data-dir = 'a'\ndata_dir = 'b'", "is set twice"),
            (
                "name = 'a'\nname = 'b'",
                "line 2 of f is not valid TOML: duplicate key",
            ),
            ("name: a", "line 1 of f is not valid TOML"),
            (&long, "line 1 of f is not valid TOML"),
            ("\u{1}\u{2}", "line 1 of f is not valid TOML"),
        ];
        for (text, want) in cases {
            let why = parse(text, "f").expect_err(want);
            assert!(why.contains(want), "{why}");
            assert!(why.len() < 300 && !why.contains('\n'), "{why}");
        }
    }

    #[test]
    fn unreadable_files_are_errors() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let huge = std::fs::File::create(at("huge")).unwrap();
        huge.set_len(FILE_BYTES_MAX + 1).unwrap();
        std::fs::write(at("latin1"), b"name = 'a'\n# caf\xe9").unwrap();
        for (name, want) in [
            ("missing", "cannot read"),
            (".", "is not a file"),
            ("huge", "more than 1048576 bytes"),
            ("latin1", "latin1: line 2 is not valid UTF-8"),
        ] {
            let why = read(&at(name)).expect_err(want);
            assert!(why.contains(want), "{why}");
        }
    }
}
