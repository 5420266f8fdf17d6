import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16BE;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.charset.Charset;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import javax.security.auth.x500.X500Principal;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;
import org.apache.kafka.common.utils.internals.AppInfoParser;

/**
 * Prints subjects of certificates as Java prints them, and the users that Kafka's mapping rules make from subjects.
 * crates/security/src/certificate.rs has the tests that replay the cases.
 */
final class Subjects {
    private static final List<String> NAMES = List.of("", "CN=ops, O=Example, C=DE", "C=DE, O=Example, CN=ops",
            "UID=7, OU=u, STREET=S 1, L=M, ST=BY, DC=example, DC=com", "CN=a, OU=b, OU=c", "CN=*.example.com",
            "CN=ops+UID=7, O=Example", "OU=long+CN=longer+O=s", "CN=b+CN=a", "CN=a+EMAILADDRESS=a@b.c",
            "EMAILADDRESS=a@b.c, CN=a", "SERIALNUMBER=1", "SURNAME=a, GIVENNAME=b, T=c, DNQ=d", "2.5.4.97=VATDE-1",
            "1.3.6.1.4.1.311.60.2.1.3=DE", "1.2.3=\u00fc", "2.999.1=a", "2.40.1=a", "0.39=a",
            "2.25.329800735698586629295641978511506172918=a", "CN=" + "a".repeat(130), "1.2.3=" + "a".repeat(130),
            // NumericString, VisibleString, OCTET STRING, BIT STRING, INTEGER, NULL, SEQUENCE, and a tag of the context.
            "CN=#12023132", "CN=#1a0161", "CN=#040161", "CN=#03020061", "CN=#020101", "CN=#0500", "CN=#30030c0161", "CN=#8c0161");

    private static final List<String> TEXTS = List.of("", " ", "  ", " a", "a ", "  a  b  ", "a, ", "a\\ ", "#a", " #a", "a,O=b",
            "a,b+c\"d\\e<f>g;h=i#j/k", "a\0b", "\0 ", "\ra\r", "\na\n", "\ta\t", "\u00a0a\u00a0", "J\u00fcrgen \u540d", "u\u0308",
            "\ud83d\ude00", "\ufeffa");

    /** The set OU=b+CN=a, whose attributes are not in the order that DER demands. */
    private static final String UNSORTED = "301631143008060355040b0c0162300806035504030c0161";

    private static final List<String> RULES = List.of("DEFAULT", " DEFAULT , ", "RULE:^CN=(.*?),OU=.*$/$1/",
            "RULE:CN=(.*?),.*/$1/L", "RULE:^CN=([^,]*).*$/$1/U", "RULE:CN=(.*?),OU=(.*?),.*/$1@$2/L, DEFAULT",
            "RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L", "RULE:CN=(.*?),OU=a\\/b,.*/$1\\/$12$7\\$/U",
            "RULE:CN=Ops/x/,RULE:.*Example/y/", "RULE:a|CN=.*/x/\n, DEFAULT", "DEFAULT,RULE:^.*$/x/", "RULE:^.*$/<$0>/",
            "RULE:^CN=((?:\\\\,|[^,])*)(,O=.*)?$/$2:$01/", "RULE:(?i)^cn=(ops).*$/$1/", "RULE:^CN=(?<name>.{1,3})$/$1/",
            "RULE:^(.)(.)(.)(.)(.)(.)(.)(.)(.)(.).*$/$10$11/", "RULE:^CN=.*$//", "RULE:^CN\\=(.*)\\,O\\=.*$/$1/",
            "RULE:^CN=(\\w+)$/$1/L", "RULE:^CN=([\\w.-]+)$/$1/", "RULE:^CN=([^\\w]).*$/$1/", "RULE:^CN=.*(\\W).*$/$1/",
            "RULE:^CN=(\\D+)\\d$/$1/", "RULE:^CN=(\\S+)\\s.*$/$1/", "RULE:^CN=(.*)\\\\w$/$1/", "RULE:^CN=(.+?)\\b.*$/$1/",
            "RULE:^CN=(\\p{L}+)$/$1/", "RULE:^CN=(\\p{Alpha}+)$/$1/", "RULE:^CN=(\\p{Alnum}+)$/$1/",
            "RULE:^CN=(\\p{Upper}\\p{Lower}+)$/$1/", "RULE:^CN=(.*)\\\\\\<.*\\>$/$1/",
            "RULE:.*/guest/", "RULE:CN=(.*?),OU=(.*?)/$1/", "RULE:(?i)^CN=(kim)$/$1/");

    private static final List<String> MAPPED = List.of("CN=Ops,OU=a/b,O=Example", "CN=Ops", "CN=Doe\\, Jo,O=Example", "CN=app7",
            "1.2.840.113549.1.9.1=#16056140622e63,CN=a.b", "CN=J\u00fcrgen\u00df", "CN=\u212aim", "CN=a\u00a0\u0667", "CN=$1\\\\w",
            "CN=a\\<b\\>");

    public static void main(String[] args) throws IOException {
        print("versions", "Java " + Runtime.version(), "Apache Kafka " + AppInfoParser.getVersion());
        for (byte[] der : subjects()) {
            print("subject", Base64.getEncoder().encodeToString(der), new X500Principal(der).getName());
        }
        for (String rules : RULES) {
            for (String subject : MAPPED) {
                print("user", rules, subject, user(rules, subject));
            }
        }
    }

    private static List<byte[]> subjects() {
        List<byte[]> subjects = new ArrayList<>();
        NAMES.forEach(name -> subjects.add(new X500Principal(name).getEncoded()));
        TEXTS.forEach(text -> subjects.add(commonName(12, text, UTF_8)));
        for (String text : List.of(" a,b", "J\u00fcrgen", "J\u00f6rgen")) {
            // PrintableString, TeletexString, IA5String, GeneralString; then UniversalString and BMPString.
            List.of(19, 20, 22, 27).forEach(tag -> subjects.add(commonName(tag, text, ISO_8859_1)));
            subjects.add(commonName(28, text, Charset.forName("UTF-32BE")));
            subjects.add(commonName(30, text, UTF_16BE));
        }
        subjects.add(commonName(20, "J\u00fcrgen", UTF_8));
        subjects.add(commonName(30, "\u6f70\u7331", UTF_16BE));
        subjects.add(HexFormat.of().parseHex(UNSORTED));
        return subjects;
    }

    private static byte[] commonName(int tag, String text, Charset charset) {
        byte[] value = text.getBytes(charset);
        return new X500Principal("CN=#%02x%02x%s".formatted(tag, value.length, HexFormat.of().formatHex(value))).getEncoded();
    }

    private static String user(String rules, String subject) throws IOException {
        try {
            return SslPrincipalMapper.fromRules(rules).getName(subject);
        } catch (SslPrincipalMapper.NoMatchingRule noRule) {
            return null;
        }
    }

    private static void print(String... fields) throws IOException {
        System.out.println(new ObjectMapper().writeValueAsString(fields));
    }
}
