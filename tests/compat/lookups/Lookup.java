import java.net.InetAddress;
import java.net.UnknownHostException;

/** Prints a line for each name: the name, and its addresses, `none` or `error`. */
final class Lookup {
    public static void main(String[] names) {
        for (String name : names) {
            StringBuilder line = new StringBuilder(name);
            try {
                for (InetAddress address : InetAddress.getAllByName(name)) {
                    line.append(' ').append(address.getHostAddress());
                }
            } catch (UnknownHostException exception) {
                // Only the message, which is that of EAI_NONAME, distinguishes NXDOMAIN from a failure.
                line.append(exception.getMessage().endsWith("not known") ? " none" : " error");
            }
            System.out.println(line);
        }
    }
}
