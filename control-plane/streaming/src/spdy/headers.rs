//! SPDY's header blocks: one zlib stream for each direction of a connection, begun with a fixed dictionary.

use bytes::{Buf, BufMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use super::{Error, MAX_CONTROL};

/// Names, in lower case, and values.
pub type Headers = Vec<(String, String)>;

/// The dictionary of the SPDY/3 draft, section 2.6.10.1: these words, each after its length, and then the tail.
const WORDS: &str = "\
    options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,accept-language,accept-rang\
    es,age,allow,authorization,cache-control,connection,content-base,content-encoding,content-language,c\
    ontent-length,content-location,content-md5,content-range,content-type,date,etag,expect,expires,from,\
    host,if-match,if-modified-since,if-none-match,if-range,if-unmodified-since,last-modified,location,ma\
    x-forwards,pragma,proxy-authenticate,proxy-authorization,range,referer,retry-after,server,te,trailer\
    ,transfer-encoding,upgrade,user-agent,vary,via,warning,www-authenticate,method,get,status,200 OK,ver\
    sion,HTTP/1.1,url,public,set-cookie,keep-alive,origin";
const TAIL: &str = "\
    100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505203 Non-Au\
    thoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 Forbidd\
    en404 Not Found500 Internal Server Error501 Not Implemented503 Service UnavailableJan Feb Mar Apr Ma\
    y Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMTchunked,text/html,imag\
    e/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,publicpri\
    vatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";
/// Its Adler-32, by which a zlib header names it.
const DICTIONARY_ID: [u8; 4] = [0xe3, 0xc6, 0xa7, 0xc2];
/// Room for what deflate adds to a block that it cannot shorten.
const OVERHEAD: usize = 256;

fn dictionary() -> Vec<u8> {
    let mut dictionary = Vec::new();
    WORDS.split(',').for_each(|word| put_string(&mut dictionary, word));
    dictionary.put_slice(TAIL.as_bytes());
    dictionary
}

fn put_string(block: &mut Vec<u8>, text: &str) {
    block.put_u32(text.len() as u32);
    block.put_slice(text.as_bytes());
}

fn take_string(block: &mut &[u8]) -> Result<String, Error> {
    let length = block.try_get_u32().map_err(|_| Error::Truncated)?;
    let text = block.split_off(..length as usize).ok_or(Error::Truncated)?;
    Ok(String::from_utf8_lossy(text).into_owned())
}

/// Compresses header blocks.
#[derive(Default)]
pub(super) struct Deflater(Option<Compress>);

impl Deflater {
    pub(super) fn write(&mut self, headers: &Headers) -> Result<Vec<u8>, Error> {
        let mut block = (headers.len() as u32).to_be_bytes().to_vec();
        for (name, value) in headers {
            put_string(&mut block, name);
            put_string(&mut block, value);
        }
        if block.len() > MAX_CONTROL / 2 {
            return Err(Error::TooLong);
        }
        let zlib = match &mut self.0 {
            Some(zlib) => zlib,
            None => {
                let mut zlib = Compress::new(Compression::default(), true);
                zlib.set_dictionary(&dictionary()).map_err(|_| Error::Compression)?;
                self.0.insert(zlib)
            }
        };
        let mut output = Vec::with_capacity(block.len() + OVERHEAD);
        zlib.compress_vec(&block, &mut output, FlushCompress::Sync).map_err(|_| Error::Compression)?;
        Ok(output)
    }
}

/// Decompresses header blocks.
#[derive(Default)]
pub(super) struct Inflater(Option<Decompress>);

impl Inflater {
    pub(super) fn read(&mut self, mut input: &[u8]) -> Result<Headers, Error> {
        let zlib = match &mut self.0 {
            Some(zlib) => zlib,
            None => {
                // The zlib stream never ends, so after its header it is raw deflate.
                let rest = input.get(2..).and_then(|rest| rest.strip_prefix(&DICTIONARY_ID));
                input = rest.ok_or(Error::Compression)?;
                let mut zlib = Decompress::new(false);
                zlib.set_dictionary(&dictionary()).map_err(|_| Error::Compression)?;
                self.0.insert(zlib)
            }
        };
        let mut block = Vec::with_capacity(MAX_CONTROL + 1);
        zlib.decompress_vec(input, &mut block, FlushDecompress::Sync).map_err(|_| Error::Compression)?;
        if block.len() > MAX_CONTROL {
            return Err(Error::TooLong);
        }
        let mut block = &block[..];
        let count = block.try_get_u32().map_err(|_| Error::Truncated)?;
        (0..count).map(|_| Ok((take_string(&mut block)?, take_string(&mut block)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dictionary_has_the_checksum_of_the_draft() {
        let block = Deflater::default().write(&Vec::new()).unwrap();
        assert_eq!((dictionary().len(), &block[2..6]), (1423, &DICTIONARY_ID[..]));
    }

    #[test]
    fn a_block_that_inflates_beyond_the_limit_is_refused() {
        let mut zlib = Compress::new(Compression::default(), true);
        zlib.set_dictionary(&dictionary()).unwrap();
        let mut block = Vec::with_capacity(MAX_CONTROL);
        zlib.compress_vec(&vec![0; 4 * MAX_CONTROL], &mut block, FlushCompress::Sync).unwrap();
        assert!(matches!(Inflater::default().read(&block), Err(Error::TooLong)));
    }
}
