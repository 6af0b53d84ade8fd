//! A name server for the hosts to forward to.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Record, RecordType};

use crate::Lab;

/// Serves DNS by UDP and TCP at the lab's address until the program ends; port 0 is any. Names that begin with
/// `www.` have `address`, and no others exist.
pub fn mock_resolver(lab: &Lab, port: u16, address: IpAddr) -> SocketAddr {
    let listener = lab.listen(port);
    let bound = listener.local_addr().expect("its address");
    let socket = lab.inside(|| UdpSocket::bind(bound)).expect("a UDP socket");
    std::thread::spawn(move || {
        let mut packet = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            if let Some(answer) = answer(&packet[..length], address) {
                let _ = socket.send_to(&answer, client);
            }
        }
    });
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || serve(stream, address));
        }
    });
    bound
}

fn serve(mut stream: TcpStream, address: IpAddr) -> io::Result<()> {
    loop {
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut packet = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut packet)?;
        let answer = answer(&packet, address).ok_or(io::ErrorKind::InvalidData)?;
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes()[..], &answer].concat())?;
    }
}

fn answer(packet: &[u8], address: IpAddr) -> Option<Vec<u8>> {
    let query = Message::from_vec(packet).ok()?;
    let Query { name, query_type, .. } = query.queries.first()?.clone();
    let mut response = query.into_response();
    response.metadata.recursion_available = true;
    if !name.to_ascii().starts_with("www.") {
        response.metadata.response_code = ResponseCode::NXDomain;
    } else if query_type == RecordType::A {
        response.add_answer(Record::from_rdata(name, 60, address.into()));
    }
    response.to_vec().ok()
}
