//! Splits a keepalived.conf into statements and blocks. Like keepalived, it accepts braces that do not match.

use std::mem;

/// Braces nested deeper than this are ignored. Real configurations nest far less.
const DEPTH_MAX: usize = 16;

/// The words of one line, and the block that follows them.
#[derive(Debug)]
pub(super) struct Statement {
    /// Unique in the file, unlike the line.
    pub(super) id: usize,
    pub(super) line: usize,
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Statement>,
}

impl Statement {
    fn new(id: usize, line: usize, keyword: String) -> Self {
        Self {
            id,
            line,
            words: vec![keyword],
            block: Vec::new(),
        }
    }

    pub(super) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    pub(super) fn keyword(&self) -> &str {
        &self.words[0]
    }
}

enum Token {
    Word(String),
    OpenBrace,
    CloseBrace,
    EndOfLine,
}

pub(super) fn parse(text: &str) -> Vec<Statement> {
    let lines = text.lines().zip(1..);
    let tokens = lines.flat_map(|(text, line)| tokenize(text).into_iter().map(move |token| (line, token)));
    parse_block(&mut tokens.enumerate(), 0)
}

fn parse_block(tokens: &mut impl Iterator<Item = (usize, (usize, Token))>, depth: usize) -> Vec<Statement> {
    let mut statements: Vec<Statement> = Vec::new();
    let mut is_new_statement = true;
    while let Some((id, (line, token))) = tokens.next() {
        match token {
            Token::Word(word) => match statements.last_mut().filter(|_| !is_new_statement) {
                Some(statement) => statement.words.push(word),
                None => {
                    is_new_statement = false;
                    statements.push(Statement::new(id, line, word));
                }
            },
            // The brace may be on the line after its keyword.
            Token::OpenBrace if depth < DEPTH_MAX => {
                if statements.is_empty() {
                    statements.push(Statement::new(id, line, "{".to_owned()));
                }
                let last = statements.len() - 1;
                statements[last].block.extend(parse_block(tokens, depth + 1));
                is_new_statement = true;
            }
            Token::CloseBrace if depth > 0 => break,
            Token::OpenBrace | Token::CloseBrace | Token::EndOfLine => is_new_statement = true,
        }
    }
    statements
}

fn tokenize(line: &str) -> Vec<Token> {
    let (mut tokens, mut word) = (Vec::new(), String::new());
    let mut characters = line.chars().chain([' ']);
    while let Some(character) = characters.next() {
        let is_comment = matches!(character, '#' | '!');
        if character == '"' || character == '\'' {
            while let Some(next) = characters.next().filter(|next| *next != character) {
                if next != '\\' {
                    word.push(next);
                    continue;
                }
                match characters.next() {
                    Some(escaped) if escaped == character || escaped == next => word.push(escaped),
                    other => word.extend([next].into_iter().chain(other)),
                }
            }
        } else if is_comment || character.is_whitespace() || matches!(character, '{' | '}') {
            tokens.extend((!word.is_empty()).then(|| Token::Word(mem::take(&mut word))));
            match character {
                '{' => tokens.push(Token::OpenBrace),
                '}' => tokens.push(Token::CloseBrace),
                _ if is_comment => break,
                _ => {}
            }
        } else {
            word.push(character);
        }
    }
    tokens.extend((!word.is_empty()).then_some(Token::Word(word)));
    tokens.push(Token::EndOfLine);
    tokens
}
