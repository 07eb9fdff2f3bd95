//! Addresses for containers: 256 of this machine's loopback that no other engine uses.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};

use super::image::hash;

/// From 127.128.0.0 up; what programs commonly use of 127/8 is below.
const SUBNETS: u16 = 127 * 256;
/// Any port would do.
const CLAIM_PORT: u16 = 7420;

/// 127.x.y.0/24, held by a socket on its first address for as long as the engine lives.
#[derive(Debug)]
pub struct Subnet(Ipv4Addr, #[expect(dead_code, reason = "held, not used")] UdpSocket);

impl Subnet {
    /// The first free one from the place that the name gives, so that an engine usually keeps its addresses.
    ///
    /// # Errors
    /// None is free.
    pub fn claim(name: &str) -> io::Result<Subnet> {
        let start = u16::try_from(hash(name.as_bytes()) % u64::from(SUBNETS)).unwrap_or_default();
        let mut free = (0..SUBNETS).filter_map(|step| {
            let [high, low] = ((start + step) % SUBNETS).to_be_bytes();
            let first = Ipv4Addr::new(127, 128 + high, low, 0);
            Some(Subnet(first, UdpSocket::bind((first, CLAIM_PORT)).ok()?))
        });
        free.next().ok_or_else(|| io::Error::other("no part of 127.128.0.0/9 is free"))
    }

    /// Address `last` of it. The first is the host's own, for its agent to listen on; containers have those from 2 on.
    pub fn at(&self, last: u8) -> Ipv4Addr {
        let [first, second, third, _] = self.0.octets();
        Ipv4Addr::new(first, second, third, last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engines_of_one_name_have_different_addresses() {
        let (one, two) = (Subnet::claim("x").unwrap(), Subnet::claim("x").unwrap());
        assert_ne!(one.at(1), two.at(1));
        let before = one.at(1);
        drop(one);
        // A child that another test is starting has a copy of the socket until it runs its program.
        let is_free_again = (0..1000).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            Subnet::claim("x").unwrap().at(1) == before
        });
        assert!(is_free_again, "{before} is not given again");
    }
}
