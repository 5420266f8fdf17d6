//! Reads JAAS, in which Java programs get their logins. Errors contain no value, because values are secret.

use std::collections::BTreeMap;

/// One entry: `CLASS required name="value" …;`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Module {
    /// The Java class.
    pub class: String,
    /// The values by name.
    pub options: BTreeMap<String, String>,
}

/// Reads the entries of `sasl.jaas.config`, or of one section of a file. The last `;` may be missing.
///
/// # Errors
/// The reason why the text is invalid.
pub fn modules(jaas: &str) -> Result<Vec<Module>, String> {
    let words = words(jaas)?;
    let entries = words.split(|word| *word == Word::Mark(';'));
    entries.filter(|it| !it.is_empty()).map(module).collect()
}

fn module(mut words: &[Word]) -> Result<Module, String> {
    let mut module = Module::default();
    loop {
        words = match words {
            [] => return Ok(module),
            [
                Word::Text(name),
                Word::Mark('='),
                Word::Text(value),
                rest @ ..,
            ] => {
                module.options.insert(name.clone(), value.clone());
                rest
            }
            [Word::Text(word), rest @ ..] => {
                if module.class.is_empty() {
                    module.class.clone_from(word);
                }
                rest
            }
            [Word::Mark(_), ..] => {
                return Err("`=` needs a name before it and a value after it".to_owned());
            }
        };
    }
}

/// Splits a file into its sections, `NAME { … };`. Returns the name and the text of each, without comments.
///
/// # Errors
/// The reason why the text is invalid.
pub fn sections(mut file: &str) -> Result<Vec<(String, String)>, String> {
    let (mut sections, mut name, mut text) = (Vec::new(), None, String::new());
    while let Some(letter) = file.chars().next() {
        let len = match letter {
            '/' if file.starts_with("//") => file.find('\n').unwrap_or(file.len()),
            '/' if file.starts_with("/*") => {
                file[2..].find("*/").ok_or("a comment has no end")? + 4
            }
            '"' | '\'' => {
                let len = quoted_len(file, letter);
                text += &file[..len];
                len
            }
            '{' => {
                name = Some(text.replace(';', "").trim().to_owned());
                text.clear();
                1
            }
            '}' => {
                let name = name.take().ok_or("a } has no { before it")?;
                sections.push((name, std::mem::take(&mut text)));
                1
            }
            _ => {
                text.push(letter);
                letter.len_utf8()
            }
        };
        file = &file[len..];
    }
    match name {
        Some(_) => Err("a section lacks the } at its end".to_owned()),
        None => Ok(sections),
    }
}

/// The length of the text in quotes at the beginning of `text`, with both quotes.
fn quoted_len(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    let end = text[1..].find(|letter| {
        let ends = !is_escaped && letter == quote;
        is_escaped = !is_escaped && letter == '\\';
        ends
    });
    end.map_or(text.len(), |end| end + 2)
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Word {
    /// A word, or a text in quotes.
    Text(String),
    /// `=` or `;`.
    Mark(char),
}

/// Splits the value as Kafka does: texts have single or double quotes, and escapes with a backslash. Comments are skipped.
fn words(jaas: &str) -> Result<Vec<Word>, String> {
    let is_end = |letter: char| letter.is_whitespace() || matches!(letter, '=' | ';' | '"' | '\'');
    let mut words = Vec::new();
    let mut letters = jaas.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '=' | ';' => words.push(Word::Mark(letter)),
            '"' | '\'' => {
                let mut inner = String::new();
                loop {
                    match letters.next() {
                        Some(end) if end == letter => break,
                        Some('\\') => match letters.next() {
                            Some('n') => inner.push('\n'),
                            Some('r') => inner.push('\r'),
                            Some('t') => inner.push('\t'),
                            other => inner.extend(other),
                        },
                        Some(other) => inner.push(other),
                        None => return Err(format!("a quoted string lacks its closing {letter}")),
                    }
                }
                words.push(Word::Text(inner));
            }
            '/' if letters.next_if_eq(&'/').is_some() => _ = letters.find(|next| *next == '\n'),
            '/' if letters.next_if_eq(&'*').is_some() => {
                while letters.next().ok_or("a comment has no end")? != '*'
                    || letters.next_if_eq(&'/').is_none()
                {}
            }
            letter if letter.is_whitespace() => {}
            letter => {
                let mut word = String::from(letter);
                while let Some(next) = letters.next_if(|next| !is_end(*next)) {
                    word.push(next);
                }
                words.push(Word::Text(word));
            }
        }
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_comments() {
        let found = modules("Plain required a=1 /* b=2; **/ // a=3\n c='/*';").unwrap();
        assert_eq!(
            found[0].options,
            [("a".into(), "1".into()), ("c".into(), "/*".into())].into()
        );
        assert!(modules("Plain required /*/").is_err());
    }

    #[test]
    fn a_file_has_sections_and_comments() {
        let file = r#"// it's { no section
            KafkaServer { a.Plain required /* user_x="}" */ user_ü="p}//\"q" ; b.Scram required; };
            Client {}"#;
        let sections = sections(file).unwrap();
        let names: Vec<_> = sections.iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["KafkaServer", "Client"]);
        let [plain, scram] = &modules(&sections[0].1).unwrap()[..] else {
            panic!("{sections:?}");
        };
        assert_eq!((&*plain.class, &*scram.class), ("a.Plain", "b.Scram"));
        assert_eq!(plain.options, [("user_ü".into(), "p}//\"q".into())].into());
        for broken in ["A {", "}", "A { /*/ }", "A { \"}"] {
            assert!(super::sections(broken).is_err(), "{broken}");
        }
    }
}
