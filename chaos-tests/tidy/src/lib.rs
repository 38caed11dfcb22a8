//! Extracts code blocks and shell commands from Markdown.
//!
//! Parses only the shell syntax that the documents use: quotes, comments, pipes, lists and redirections. Runs nothing.

/// Every block that is fenced as `language`.
#[must_use]
pub fn blocks<'t>(markdown: &'t str, language: &str) -> Vec<&'t str> {
    let fenced = markdown.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// The lines of every block that is fenced as `language`.
#[must_use]
pub fn fenced(markdown: &str, language: &str) -> Vec<String> {
    blocks(markdown, language).iter().flat_map(|block| block.lines()).map(String::from).collect()
}

/// The text between single backticks, outside of fenced blocks.
pub fn code_spans(markdown: &str) -> impl Iterator<Item = &str> {
    markdown.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2))
}

/// The code spans of more than one word, each joined into one line.
#[must_use]
pub fn inline(markdown: &str) -> Vec<String> {
    code_spans(markdown).map(|span| words(span).join(" ")).filter(|span| span.contains(' ')).collect()
}

/// The commands of a line, split into words, without prompt, `sudo`, variable assignments and redirections.
#[must_use]
pub fn commands_in(line: &str) -> Vec<Vec<String>> {
    let (mut commands, mut word, mut quote) = (vec![Vec::new()], None::<String>, None);
    let end_word = |word: &mut Option<String>, commands: &mut Vec<Vec<String>>| {
        if let (Some(word), Some(command)) = (word.take(), commands.last_mut()) {
            command.push(word);
        }
    };
    for c in line.chars() {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (Some(_), _) => word.get_or_insert_default().push(c),
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, '|' | '&' | ';') => {
                end_word(&mut word, &mut commands);
                commands.push(Vec::new());
            }
            (None, _) if c.is_whitespace() => end_word(&mut word, &mut commands),
            (None, _) => word.get_or_insert_default().push(c),
        }
    }
    end_word(&mut word, &mut commands);
    let bare = |command: Vec<String>| {
        let before = |word: &String| word == "sudo" || word == "$" || is_assignment(word);
        let words = command.into_iter().skip_while(before);
        words.take_while(|word| !word.starts_with(['>', '<']) && !word.starts_with("2>")).collect::<Vec<_>>()
    };
    commands.into_iter().map(bare).filter(|command| !command.is_empty()).collect()
}

/// Text split at spaces.
#[must_use]
pub fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(String::from).collect()
}

fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
}
