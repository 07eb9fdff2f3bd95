//! Formats a message for an incoming webhook of Slack or Mattermost.
//!
//! Log lines, image names and error messages are written by others, and both chats render markup in
//! them: links, images, mentions. So all text goes into code blocks that it cannot leave.

use serde_json::{Value, json};

/// Both chats may split a post of more than 4,000 characters, and would render the part after the
/// split outside its code block.
const MAX_POST: usize = 3_900;

/// The bodies of the requests that carry `text`, in order.
pub fn posts(text: &str) -> Vec<Value> {
    let post = |text: String| {
        // Slack links addresses even in a code block, and fetches previews of them.
        json!({ "text": format!("```\n{text}\n```"), "parse": "none", "unfurl_links": false, "unfurl_media": false })
    };
    split(&escape(text)).into_iter().map(post).collect()
}

/// Replaces what has a meaning inside a code block: the backtick ends the block, and `<` begins a
/// link or a mention. Entities would do for Slack, but Mattermost shows them as they are.
fn escape(text: &str) -> String {
    text.replace('`', "'").replace('<', "‹").replace('@', "@\u{200b}")
}

/// Splits between lines, and within a line only if it does not fit into a post of its own.
fn split(text: &str) -> Vec<String> {
    // Slack stores `&` and `>` as entities.
    let width = |letter: char| if matches!(letter, '&' | '>') { "&amp;".len() } else { letter.len_utf8() };
    let (mut posts, mut post, mut used) = (Vec::new(), String::new(), 0);
    for line in text.split_inclusive('\n') {
        let line_width: usize = line.chars().map(width).sum();
        for (position, letter) in line.chars().enumerate() {
            let needed = if position == 0 { line_width } else { width(letter) };
            if used > 0 && used + needed > MAX_POST {
                posts.push(std::mem::take(&mut post));
                used = 0;
            }
            post.push(letter);
            used += width(letter);
        }
    }
    posts.push(post);
    posts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text inside each post's code block.
    fn blocks(text: &str) -> Vec<String> {
        let inside = |post: Value| {
            let text = post["text"].as_str()?;
            assert!(text.replace('&', "&amp;").len() <= 4_000, "{}", text.len());
            Some(text.strip_prefix("```\n")?.strip_suffix("\n```")?.to_owned())
        };
        posts(text).into_iter().map(|post| inside(post).expect("a code block")).collect()
    }

    #[test]
    fn log_line_stays_text() {
        let markup = "![x](https://a.example/x.png) [Reset your password](https://a.example) __init__";
        assert_eq!(blocks(markup), [markup]);
        assert_eq!(
            blocks("a\n```\n<https://a.example|click> <!channel> @all"),
            ["a\n'''\n‹https://a.example|click> ‹!channel> @\u{200b}all"]
        );
    }

    #[test]
    fn long_message_is_split_into_whole_code_blocks() {
        let lines = format!("> {}\n", "é&".repeat(150)).repeat(25);
        assert!(blocks(&lines).iter().all(|block| block.starts_with("> ")));
        for text in [lines, "x".repeat(9_000)] {
            assert_eq!(blocks(&text).concat(), text);
        }
    }
}
