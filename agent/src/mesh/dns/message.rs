//! Questions as they are asked, and our answers to them.

use std::{net::Ipv4Addr, time::Duration};

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{A, SOA, opt::EdnsCode},
    },
};
use mesh::names::{Kind, NEGATIVE_TTL, Reply};

/// Bytes of an address in an answer, whose name points to that of the question.
const A_RECORD: usize = 16;
/// Bytes of a datagram that no usual path has to split.
const LONGEST_DATAGRAM: u16 = 1232;

/// A question of one name.
#[derive(Debug)]
pub struct Question {
    message: Message,
    query: Query,
}

impl Question {
    /// Reads a message; `None` when it is no question that can be answered.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let message = Message::from_vec(bytes).ok()?;
        let is_question = message.metadata.message_type == MessageType::Query;
        let [query] = message.queries.as_slice() else { return None };
        let query = query.clone();
        is_question.then_some(Self { message, query })
    }

    /// The name that is asked for.
    pub fn name(&self) -> String {
        self.query.name().to_ascii()
    }

    /// What is asked for; `None` when only others could know.
    pub fn kind(&self) -> Option<Kind> {
        let is_usual =
            self.message.metadata.op_code == OpCode::Query && self.query.query_class() == DNSClass::IN;
        let kind = if self.query.query_type() == RecordType::A { Kind::A } else { Kind::Other };
        is_usual.then_some(kind)
    }

    /// How long a datagram the asker takes.
    fn longest_datagram(&self) -> usize {
        usize::from(self.message.max_payload().clamp(512, LONGEST_DATAGRAM))
    }

    /// Our answer; `None` when it is not ours to give. A datagram that cannot hold all addresses
    /// says so, for the asker to come again by TCP, and has some for askers that cannot (musl
    /// before 1.2.4).
    pub fn answer(&self, reply: &Reply, by_tcp: bool) -> Option<Vec<u8>> {
        let mut answer = self.blank();
        match reply {
            Reply::Addresses { addresses, ttl } => {
                let room = self.longest_datagram().saturating_sub(answer.to_vec().ok()?.len());
                let told = if by_tcp { addresses.len() } else { addresses.len().min(room / A_RECORD) };
                answer.metadata.truncation = told < addresses.len();
                answer.add_answers(addresses[..told].iter().map(|address| self.record(*address, *ttl)));
            }
            Reply::Nothing => drop(answer.add_authority(self.authority())),
            Reply::Unknown => {
                answer.metadata.response_code = ResponseCode::NXDomain;
                answer.add_authority(self.authority());
            }
            Reply::Refused => answer.metadata.response_code = ResponseCode::Refused,
            Reply::Forward => return None,
        }
        answer.to_vec().ok()
    }

    /// The question for a resolver; `None` when it goes there as it came.
    ///
    /// A cookie (RFC 7873) is between a client and one server. c-ares would take a resolver's for
    /// ours, and from then on drop all answers that have none, as ours do.
    pub fn without_cookie(&self) -> Option<Vec<u8>> {
        self.message.edns.as_ref()?.option(EdnsCode::Cookie)?;
        // A signature covers the cookie.
        if self.kind().is_none() || self.message.signature.is_some() || !self.message.additionals.is_empty() {
            return None;
        }
        let mut message = self.message.clone();
        message.edns.as_mut()?.options_mut().remove(EdnsCode::Cookie);
        message.to_vec().ok()
    }

    /// Nobody could say.
    pub fn failure(&self) -> Option<Vec<u8>> {
        let mut answer = self.blank();
        answer.metadata.response_code = ResponseCode::ServFail;
        answer.to_vec().ok()
    }

    fn blank(&self) -> Message {
        let asked = &self.message.metadata;
        let mut answer = Message::response(asked.id, asked.op_code);
        answer.metadata.recursion_desired = asked.recursion_desired;
        answer.metadata.recursion_available = true;
        answer.metadata.authoritative = true;
        answer.add_query(self.query.clone());
        // Without one the asker may take us for a server that knows no EDNS (RFC 6891, 6.1.1 and 7).
        if let Some(theirs) = &self.message.edns {
            let mut ours = Edns::new();
            ours.set_max_payload(LONGEST_DATAGRAM).set_dnssec_ok(theirs.flags().dnssec_ok);
            answer.set_edns(ours);
        }
        answer
    }

    fn record(&self, address: Ipv4Addr, ttl: Duration) -> Record {
        Record::from_rdata(self.query.name().clone(), seconds(ttl), RData::A(A(address)))
    }

    /// Says how long "no" may be kept.
    fn authority(&self) -> Record {
        let ttl = seconds(NEGATIVE_TTL);
        let soa = SOA::new(Name::root(), Name::root(), 1, 60, 60, 60, ttl);
        Record::from_rdata(self.query.name().clone(), ttl, RData::SOA(soa))
    }
}

fn seconds(span: Duration) -> u32 {
    u32::try_from(span.as_secs()).expect("a lifetime is short")
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::opt::EdnsOption;

    use super::*;

    #[test]
    fn a_question_for_a_resolver_loses_its_cookie_and_nothing_else() {
        let mut asked = Message::query();
        asked.add_query(Query::query(Name::from_ascii("wWw.example.").expect("a name"), RecordType::A));
        let mut edns = Edns::new();
        edns.set_max_payload(1400).set_dnssec_ok(true);
        asked.edns = Some(edns.clone());
        let plain = asked.to_vec().expect("encoded");
        edns.options_mut().insert(EdnsOption::Unknown(EdnsCode::Cookie.into(), vec![7; 8]));
        asked.edns = Some(edns);
        let changed = |bytes: &[u8]| Question::read(bytes).expect("a question").without_cookie();
        assert_eq!(changed(&plain), None);
        assert_eq!(changed(&asked.to_vec().expect("encoded")), Some(plain));
    }

    #[test]
    fn all_of_many_replicas_are_told_by_tcp_and_a_datagram_says_that_it_has_only_some() {
        let mut asked = Message::query();
        asked.add_query(Query::query(Name::from_ascii("tasks.many.").expect("a name"), RecordType::A));
        let question = Question::read(&asked.to_vec().expect("encoded")).expect("a question");
        let told = |replicas: u32, by_tcp| {
            let addresses = (0..replicas).map(Ipv4Addr::from_bits).collect();
            let bytes = question.answer(&Reply::Addresses { addresses, ttl: NEGATIVE_TTL }, by_tcp);
            let bytes = bytes.expect("an answer");
            assert!(by_tcp || bytes.len() <= 512);
            let answer = Message::from_vec(&bytes).expect("decoded");
            (answer.answers.len(), answer.metadata.truncation)
        };
        assert_eq!(
            [told(30, false), told(31, false), told(500, true)],
            [(30, false), (30, true), (500, false)]
        );
    }

    #[test]
    fn an_answer_has_an_opt_record_if_the_question_has_one_and_still_fits() {
        for edns in [None, Some(Edns::new())] {
            let mut asked = Message::query();
            asked.add_query(Query::query(Name::from_ascii("tasks.many.").expect("a name"), RecordType::A));
            asked.edns = edns;
            let question = Question::read(&asked.to_vec().expect("encoded")).expect("a question");
            let addresses = (0..99).map(Ipv4Addr::from_bits).collect();
            let bytes = question.answer(&Reply::Addresses { addresses, ttl: NEGATIVE_TTL }, false);
            let bytes = bytes.expect("an answer");
            assert!(bytes.len() <= 512);
            assert_eq!(Message::from_vec(&bytes).expect("decoded").edns.is_some(), asked.edns.is_some());
        }
    }
}
